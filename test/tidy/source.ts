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
  /** As written: `./x.ts`, `node:fs`, `fastify`. */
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

export function sourceOf(path: string, text: string): Source {
  const jsx = path.endsWith('.tsx') ? (['jsx'] as const) : []
  const file = parse(text, { sourceType: 'module', plugins: ['typescript', ...jsx] })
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

/** Calls `onNode` for every node, parents before children. */
export function walk(node: Syntax, onNode: (node: Syntax, parent: Syntax) => void): void {
  for (const child of childrenOf(node)) {
    onNode(child, node)
    walk(child, onNode)
  }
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

function childrenOf(node: Syntax): Syntax[] {
  const children: Syntax[] = []
  for (const [field, value] of Object.entries(node)) {
    if (field === 'loc' || field.endsWith('Comments')) continue
    for (const item of Array.isArray(value) ? value : [value])
      if (isSyntax(item)) children.push(item)
  }
  return children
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
