import * as formats from '../../src/base/protocol/formats.ts'
import { SERVED_VERSION_MIN } from '../../src/base/protocol/handshake.ts'
import { lineOf, type Source, type Syntax, walk } from './source.ts'

// A node upgrades an old cluster before it serves. A comparison with a version that every served
// cluster has is therefore always true or always false, and guards code that never runs.

/** These read the data of all releases, or answer their clients. */
const EXEMPT = [
  /^src\/(base\/protocol|core\/migration)\//,
  /^src\/core\/state\/log-entry\.ts$/,
  /^src\/core\/storage\/values\/separated-store\.ts$/,
  /^src\/core\/server\/requests\/(map-queries|request-frames)\.ts$/
]

/** These still have such a comparison. Do not add to this list. */
const REMAINING = [
  'cli/backup/target',
  'client/routing/node-links',
  'client/routing/request-router',
  'core/replication/writes/leader-writes',
  'core/server/cluster/clock-queries',
  'core/server/cluster/status-exchange',
  'core/server/data/integrity/damaged-replicas',
  'core/server/data/integrity/repair/repairs',
  'core/server/health/metrics',
  'core/server/health/node-health',
  'core/server/local-client',
  'core/server/replica-frames'
].map((name) => `src/${name}.ts`)

/** The comparisons with a constant `…_SINCE` whose value is at most SERVED_VERSION_MIN. */
export function obsoleteGates(sources: readonly Source[]): string[] {
  const versions = versionsByName(sources)
  const found: string[] = []
  for (const { path, tree } of sources) {
    if (REMAINING.includes(path) || EXEMPT.some((pattern) => pattern.test(path))) continue
    walk(tree, (node) => {
      if (node.type !== 'BinaryExpression' || !/^[<>]=?$/.test(String(node.operator))) return
      for (const { name } of [node.left, node.right] as Syntax[]) {
        if ((versions.get(name) ?? Infinity) <= SERVED_VERSION_MIN)
          found.push(`${path}:${lineOf(node)} ${name}: every served cluster has this version`)
      }
    })
  }
  return found
}

/** If several files use one name, the highest version counts. */
function versionsByName(sources: readonly Source[]): ReadonlyMap<unknown, number> {
  const versions = new Map<unknown, number>()
  const add = (name: unknown, value: unknown): void => {
    if (String(name).endsWith('_SINCE') && typeof value === 'number')
      versions.set(name, Math.max(value, versions.get(name) ?? 0))
  }
  for (const [name, value] of Object.entries(formats)) add(name, value)
  for (const { tree } of sources) {
    walk(tree, ({ type, id, init }) => {
      if (type === 'VariableDeclarator') add((id as Syntax).name, (init as Syntax | null)?.value)
    })
  }
  return versions
}
