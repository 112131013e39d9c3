import { lineOf, type Source, type Syntax, walk } from './source.ts'

// Only a view reads the keys of a partition, and only `obstacleOf` knows what stops a write. Other
// code then need not remember the states into which a long Redis write puts a partition.

/** These apply entries or copy whole states without a replica, or are the view itself. */
const EXEMPT = [
  /^src\/core\/(state|storage|replication\/snapshots|recovery)\//,
  /^src\/core\/two-phase-commit\/recovery\.ts$/,
  /^src\/core\/replication\/partition\/read-view\.ts$/
]
const OBSTACLES = /^src\/core\/replication\/partition\/obstacles\.ts$/
const LONG_WRITE =
  /^src\/(core\/replication\/writes\/chunk-driver|interfaces\/redis\/leader\/long-write)/

/** Each rule matches `owner.member`, and names the further files that may use that. */
const RULES: readonly (readonly [use: RegExp, allowed: readonly RegExp[]])[] = [
  [/^(state|transactions|pages)\.read$/, []],
  [/^cache\.(readRange|readCachedRange)$/, []],
  [/^(chunks\.pending|state\.chunks)$/, [OBSTACLES, LONG_WRITE]],
  [/\.expiryPause$/, [OBSTACLES, LONG_WRITE, /^src\/core\/replication\/replica\.ts$/]]
]

export function partitionAccessViolations({ path, tree }: Source): string[] {
  const isAmong = (files: readonly RegExp[]): boolean => files.some((file) => file.test(path))
  if (!/^src\/(core|interfaces|node|cli|testing)\//.test(path) || isAmong(EXEMPT)) return []
  const found: string[] = []
  walk(tree, (node, parent) => {
    for (const use of usesIn(node, parent)) {
      if (RULES.some(([rule, allowed]) => rule.test(use) && !isAmong(allowed)))
        found.push(`${path}:${lineOf(node)} ${use}: use a view of the replica, or obstacleOf`)
    }
  })
  return found
}

/** Returns `b.c` for `a.b.c`, and for `const { c } = a.b`. */
function usesIn(node: Syntax, parent: Syntax): readonly string[] {
  if (node.type.endsWith('MemberExpression'))
    return [`${lastName(node.object)}.${lastName(node.property)}`]
  if (node.type !== 'ObjectPattern') return []
  const owner = lastName(parent.init ?? parent.key)
  return (node.properties as readonly Syntax[]).map(({ key }) => `${owner}.${lastName(key)}`)
}

function lastName(expression: unknown): string {
  const node = expression as Syntax | null | undefined
  if (!node) return ''
  return node.type === 'Identifier' ? (node.name as string) : lastName(node.property ?? node.id)
}
