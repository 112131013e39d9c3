import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { parse } from '@babel/parser'
import { SUBFOLDERS } from './layers.ts'

/** The fields of a syntax tree node that the rules use. */
export interface Syntax {
  readonly type: string
  readonly loc?: {
    readonly start: { readonly line: number }
    readonly end: { readonly line: number }
  }
  readonly [field: string]: unknown
}

export interface Import {
  /** As written: `./x.ts`, `node:fs`, `ws`. */
  readonly specifier: string
  /** The imported file, relative to the checkout; undefined for packages and node: modules. */
  readonly target: string | undefined
  readonly line: number
}

/** A parsed TypeScript file. */
export interface Source {
  /** Relative to the checkout, with `/` as separator. */
  readonly path: string
  readonly text: string
  readonly tree: Syntax
  readonly comments: readonly { readonly value: string; readonly line: number }[]
  readonly imports: readonly Import[]
}

interface Flattened {
  readonly nodes: Syntax[]
  readonly parents: Syntax[]
}

export function sourceOf(path: string, text: string): Source {
  const jsx = path.endsWith('.tsx') ? (['jsx'] as const) : []
  const file = parse(text, {
    sourceType: 'module',
    plugins: ['typescript', ...jsx],
    attachComment: false
  })
  const tree = file.program as unknown as Syntax
  const comments = (file.comments ?? []).map((comment) => ({
    value: comment.value,
    line: comment.loc?.start.line ?? 0
  }))
  return { path, text, tree, comments, imports: importsOf(path, tree) }
}

export function readSources(folders: readonly string[]): Source[] {
  return folders.flatMap((folder) =>
    filesUnder(folder)
      .filter((path) => /\.tsx?$/.test(path))
      .map((path) => sourceOf(path, readFileSync(path, 'utf8')))
  )
}

/** Lists the files below `folder` recursively, sorted. */
export function filesUnder(folder: string): string[] {
  return readdirSync(folder, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map((entry) => join(entry.parentPath, entry.name).replaceAll('\\', '/'))
    .sort()
}

/** The nodes of each tree in order, because every rule walks all trees. */
const flattened = new WeakMap<Syntax, Flattened>()

/** Calls `onNode` for every node, parents before children. */
export function walk(tree: Syntax, onNode: (node: Syntax, parent: Syntax) => void): void {
  const flat = flattened.get(tree) ?? flatten(tree, { nodes: [], parents: [] })
  flattened.set(tree, flat)
  const { nodes, parents } = flat
  for (let i = 0; i < nodes.length; i++) onNode(nodes[i] as Syntax, parents[i] as Syntax)
}

export function lineOf(node: Syntax): number {
  return node.loc?.start.line ?? 0
}

/**
 * Returns `core/raft` for `src/core/raft/log.ts`. Returns only the folder for its own files, and
 * where its subfolders have no order.
 */
export function layerOf(path: string): string | undefined {
  const [, folder, subfolder] = /^src\/([^/]+)\/(?:([^/]+)\/)?/.exec(path) ?? []
  if (folder === undefined) return undefined
  return subfolder !== undefined && folder in SUBFOLDERS ? `${folder}/${subfolder}` : folder
}

function flatten(parent: Syntax, into: Flattened): Flattened {
  const add = (value: unknown): void => {
    if (!isSyntax(value)) return
    into.nodes.push(value)
    into.parents.push(parent)
    flatten(value, into)
  }
  for (const value of Object.values(parent)) {
    if (Array.isArray(value)) value.forEach(add)
    else add(value)
  }
  return into
}

function isSyntax(value: unknown): value is Syntax {
  return typeof value === 'object' && value !== null && typeof (value as Syntax).type === 'string'
}

const IMPORT_NODES = new Set([
  'ImportDeclaration',
  'ExportNamedDeclaration',
  'ExportAllDeclaration',
  'ImportExpression',
  'TSImportType'
])

function importsOf(path: string, tree: Syntax): Import[] {
  const imports: Import[] = []
  walk(tree, (node) => {
    if (!IMPORT_NODES.has(node.type)) return
    const source = node.source
    if (!isSyntax(source) || typeof source.value !== 'string') return
    const specifier = source.value
    imports.push({ specifier, target: resolveImport(path, specifier), line: lineOf(node) })
  })
  return imports
}

function resolveImport(from: string, specifier: string): string | undefined {
  if (!specifier.startsWith('.')) return undefined
  return join(from, '..', specifier).replaceAll('\\', '/')
}
