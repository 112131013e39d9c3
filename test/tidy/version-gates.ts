import { SERVED_VERSION_MIN } from '../../src/base/protocol/links/handshake.ts'
import { lineOf, type Source, type Syntax, walk } from './source.ts'

// A node upgrades an old cluster before it serves. A comparison with a version that every served
// cluster has is therefore always true or always false, and guards code that never runs.

/** These read the data of all releases, or replay their entries. */
const EXEMPT = [
  /^src\/(base\/protocol|core\/migration)\//,
  /^src\/core\/state\/(cluster-map\/cluster|log\/log-entry)\.ts$/
]

/**
 * The comparisons with a version of at most SERVED_VERSION_MIN. That is a constant `…_SINCE`,
 * or a number that is compared with `clusterVersion`.
 */
export function obsoleteGates(sources: readonly Source[]): string[] {
  const versions = versionsByName(sources)
  const found: string[] = []
  for (const { path, tree } of sources) {
    if (EXEMPT.some((pattern) => pattern.test(path))) continue
    walk(tree, (node) => {
      if (node.type !== 'BinaryExpression' || !/^[<>]=?$/.test(String(node.operator))) return
      const [left, right] = [node.left, node.right] as [Syntax, Syntax]
      const version = versionOf(right, left, versions) ?? versionOf(left, right, versions)
      if (version !== undefined && version <= SERVED_VERSION_MIN)
        found.push(`${path}:${lineOf(node)} every served cluster has version ${version}`)
    })
  }
  return found
}

/** The version that `side` of a comparison stands for, if any. */
function versionOf(
  side: Syntax,
  other: Syntax,
  versions: ReadonlyMap<unknown, number>
): number | undefined {
  if (side.type !== 'NumericLiteral') return versions.get(pathOf(side))
  return pathOf(other).endsWith('clusterVersion') ? Number(side.value) : undefined
}

/** `a.b.c` for a chain of names, however they are written. */
function pathOf({ object, property, name, value }: Syntax): string {
  if (object === undefined) return String(name ?? value)
  return `${pathOf(object as Syntax)}.${pathOf(property as Syntax)}`
}

/** If several files use one name, the highest version counts. */
function versionsByName(sources: readonly Source[]): ReadonlyMap<unknown, number> {
  const versions = new Map<unknown, number>()
  const add = (name: unknown, value: unknown): void => {
    if (String(name).endsWith('_SINCE') && typeof value === 'number')
      versions.set(name, Math.max(value, versions.get(name) ?? 0))
  }
  for (const { tree } of sources) {
    walk(tree, ({ type, id, init }) => {
      if (type === 'VariableDeclarator') add((id as Syntax).name, (init as Syntax | null)?.value)
    })
  }
  return versions
}
