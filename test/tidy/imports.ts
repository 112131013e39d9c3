import {
  ADAPTER_PATHS,
  COMPOSERS,
  DETERMINISTIC_FILES,
  ENTRIES,
  FOLDERS,
  type Order,
  PACKAGE_IMPORTERS,
  PURE_FILES,
  PURE_LAYERS,
  PURE_MODULES,
  SUBFOLDERS,
  SUITE_IMPORTS,
  TOOLS
} from './layers.ts'
import { layerOf, type Source } from './source.ts'

// Rules about imports. Each returns one line per violation.

export function layerViolations(sources: readonly Source[]): string[] {
  return eachImport(sources, (source, target) => {
    const from = layerOf(source.path)
    const to = layerOf(target)
    if (from === undefined) return undefined
    if (to === undefined) return `${target} is not in a folder of src`
    if (to === 'client/browser' && from !== to)
      return `${target} is a substitute: import the file that it replaces`
    const tool = toolOf(target)
    if (tool && tool !== toolOf(source.path) && source.path !== 'src/cli/commands.ts')
      return `${target} belongs to one tool: move what is shared to a folder below the tools`
    return orderViolation(source.path.split('/').slice(1), target.split('/').slice(1))
  })
}

const toolOf = (path: string) =>
  TOOLS.find((folders) => folders.some((folder) => path.startsWith(`src/${folder}/`)))

/** Compares two paths in the folder where they part. */
function orderViolation(from: readonly string[], to: readonly string[]): string | undefined {
  const depth = from.findIndex((name, i) => name !== to[i])
  const order = depth === 0 ? FOLDERS : SUBFOLDERS[from.slice(0, depth).join('/')]
  if (order === undefined) return undefined
  const fromRow = rowOf(order, from[depth] ?? '')
  const toRow = rowOf(order, to[depth] ?? '')
  const nameOf = (path: readonly string[]): string => path.slice(0, depth + 1).join('/')
  if (fromRow === -1 || toRow === -1)
    return `${nameOf(toRow === -1 ? to : from)} is not a known layer: add it to test/tidy/layers.ts`
  if (toRow < fromRow || fromRow === order.length) return undefined
  return `${nameOf(from)} may not import ${nameOf(to)}: see docs/contributing/architecture.md`
}

export function pureViolations(sources: readonly Source[]): string[] {
  return eachImport(sources, (source, target) => {
    if (!isPure(source.path) || isPure(target)) return undefined
    const to = layerOf(target)
    // The adapters of `platform` are excluded by `adapterViolations`.
    if (to === 'base/platform' || to === layerOf(source.path)) return undefined
    return `pure code may not import ${to}: pass the dependency as an argument`
  })
}

export function packageViolations(sources: readonly Source[]): string[] {
  const found: string[] = []
  for (const source of sources) {
    for (const { specifier, target, line } of source.imports) {
      if (target !== undefined || specifier.startsWith('node:')) continue
      const allowed = PACKAGE_IMPORTERS.find(([name]) => name.test(specifier))
      if (allowed?.[1].test(source.path)) continue
      const where = allowed === undefined ? 'by nothing in src' : `only by ${allowed[1].source}`
      found.push(`${source.path}:${line} ${specifier} may be imported ${where}`)
    }
  }
  return found
}

/** `usesGlobals` holds the paths of the files that use nondeterministic globals. */
export function adapterViolations(
  sources: readonly Source[],
  usesGlobals: ReadonlySet<string>
): string[] {
  const adapters = adaptersOf(sources, usesGlobals)
  const misplaced = [...adapters]
    .filter((path) => !matches(ADAPTER_PATHS, path) && !matches(COMPOSERS, path))
    .map((path) => `${path} does I/O but is not an adapter: use an interface of src/base/platform`)
  const reached = eachImport(sources, (source, target) => {
    if (!adapters.has(target) || matches(COMPOSERS, target)) return undefined
    if (matches(COMPOSERS, source.path) || adapters.has(source.path)) return undefined
    return `only ${COMPOSERS.map((c) => c.source).join(', ')} may import the adapter ${target}`
  })
  return [...misplaced, ...reached]
}

/** The client must not load the storage layer or its native addon, directly or indirectly. */
export function clientReachViolations(sources: readonly Source[]): string[] {
  const byPath = new Map(sources.map((source) => [source.path, source]))
  return [...reachable(byPath, ['src/client/index.ts'])]
    .filter((path) => {
      const heavy = byPath.get(path)?.imports.some((i) => i.specifier === 'classic-level')
      return heavy || layerOf(path) === 'core/storage'
    })
    .map((path) => `${path} is loaded by the client, which must not reach storage`)
}

/** Suites share code through test/support, and import another only to check or run it. */
export function suiteViolations(tests: readonly Source[]): string[] {
  const suiteOf = (path: string): string | undefined => /^test\/([^/]+)\//.exec(path)?.[1]
  return eachImport(tests, (source, target) => {
    const [from, to] = [suiteOf(source.path), suiteOf(target)]
    if (from === undefined || to === undefined || from === to) return undefined
    if (to === 'support' || SUITE_IMPORTS[from]?.includes(to)) return undefined
    return `test/${from} may not import ${target}: move it to test/support`
  })
}

/** Finds files that no entry point imports. */
export function deadFiles(sources: readonly Source[]): string[] {
  const alive = reachable(new Map(sources.map((source) => [source.path, source])), ENTRIES)
  return sources
    .filter(({ path }) => !alive.has(path))
    .map(({ path }) => `${path} is reached from no entry point: use it or remove it`)
}

/** Each folder of test/unit must have the name of a folder of src. */
export function mirrorViolations(tests: readonly Source[], src: readonly Source[]): string[] {
  const layers = new Set(src.map(({ path }) => layerOf(path)))
  return tests
    .filter(({ path }) => path.startsWith('test/unit/'))
    .filter(({ path }) => !layers.has(layerOf(path.replace('test/unit/', 'src/'))))
    .map(({ path }) => `${path} mirrors no folder of src`)
}

function eachImport(
  sources: readonly Source[],
  check: (source: Source, target: string) => string | undefined
): string[] {
  const found: string[] = []
  for (const source of sources) {
    for (const { target, line } of source.imports) {
      if (target === undefined) continue
      const violation = check(source, target)
      if (violation !== undefined) found.push(`${source.path}:${line} ${violation}`)
    }
  }
  return found
}

/** Returns the files that do I/O, and the files of the same layer that import one of them. */
function adaptersOf(sources: readonly Source[], usesGlobals: ReadonlySet<string>): Set<string> {
  const adapters = new Set(
    sources.filter((s) => usesGlobals.has(s.path) || importsIo(s)).map((s) => s.path)
  )
  const importsAdapter = (source: Source): boolean =>
    source.imports.some(
      ({ target }) =>
        target !== undefined &&
        adapters.has(target) &&
        !matches(COMPOSERS, target) &&
        adapterLayerOf(target) === adapterLayerOf(source.path)
    )
  for (let before = -1; before < adapters.size;) {
    before = adapters.size
    for (const source of sources) {
      if (!matches(COMPOSERS, source.path) && importsAdapter(source)) adapters.add(source.path)
    }
  }
  return adapters
}

/** The migration of stores is a part of the LevelDB adapter. */
function adapterLayerOf(path: string): ReturnType<typeof layerOf> {
  return path.startsWith('src/core/migration/stores/') ? 'core/storage' : layerOf(path)
}

function importsIo(source: Source): boolean {
  if (DETERMINISTIC_FILES.has(source.path)) return false
  return source.imports.some(
    ({ specifier, target }) => target === undefined && !PURE_MODULES.has(specifier)
  )
}

function reachable(byPath: ReadonlyMap<string, Source>, from: readonly string[]): Set<string> {
  const seen = new Set<string>()
  const open = [...from]
  for (let path = open.pop(); path !== undefined; path = open.pop()) {
    const source = byPath.get(path)
    if (seen.has(path) || source === undefined) continue
    seen.add(path)
    for (const { target } of source.imports) if (target !== undefined) open.push(target)
  }
  return seen
}

/** A folder's own files have no name, and come after all rows. */
function rowOf(order: Order, name: string): number {
  const row = order.findIndex((names) => names.includes(name))
  return row === -1 && /\.tsx?$/.test(name) ? order.length : row
}

export function isPure(path: string): boolean {
  return PURE_LAYERS.has(layerOf(path) ?? '') || PURE_FILES.has(path)
}

function matches(patterns: readonly RegExp[], path: string): boolean {
  return patterns.some((pattern) => pattern.test(path))
}
