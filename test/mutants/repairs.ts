import type { Mutant } from './mutant.ts'

const FOLDER = 'src/core/server/data'
const ROW_REPAIR = 'test/simulation/storage/row-repair.long.test.ts'

/** A mutant with one edit, which the scenarios of repairs detect. */
function mutant(id: string, description: string, file: string, edit: [string, string]): Mutant {
  const [from, to] = edit
  const edits = [{ file: `${FOLDER}/integrity/${file}.ts`, from, to }]
  return { id, description, detectedBy: ROW_REPAIR, edits }
}

export const REPAIR_MUTANTS: readonly Mutant[] = [
  {
    id: 'M2600',
    description: 'a damaged replica gives no rows to its peers',
    edits: [
      {
        file: `${FOLDER}/integrity/repair/row-exchange.ts`,
        from: '    const peer = localPeer(cache.flushedRows(group))',
        to:
          '    if (this.#deps.host.getLog(log)?.damage) return\n' +
          '    const peer = localPeer(cache.flushedRows(group))'
      }
    ]
  },
  mutant('M2601', 'a repair stores whatever version a peer has', 'repair/partition-repair', [
    'return version !== undefined && isVersion(version, value)',
    'return version !== undefined && value.length > 0'
  ]),
  mutant('M2602', 'a repair takes all differences from a peer', 'repair/corrections', [
    'return chosen && [...chosen,',
    'return chosen && [...all,'
  ]),
  mutant('M2603', 'a repaired replica keeps its unflushed changes', 'repair/repairs', [
    '    cache.revert(groups)\n',
    ''
  ]),
  mutant('M2604', 'checksums clear a divergence after a restart', 'damaged-replicas', [
    'isRepairable: !this.isDistrusted(log)',
    'isRepairable: true'
  ]),
  mutant('M2605', 'a guest may be at another entry than its host', 'repair/meta-rules', [
    "role === 'guest' && index === guest.index",
    "role === 'guest' && index > 0"
  ]),
  mutant('M2606', 'a partition counts as repaired without a check', 'repair/partition-repair', [
    '    return isDone()',
    '    return true'
  ]),
  mutant('M2607', 'a scrub keeps a damaged log segment', 'scrubber', [
    '      truncator.dropSegments()\n',
    ''
  ]),
  {
    id: 'M2608',
    description: 'a recovery does not report that it has taken an earlier replica',
    detectedBy: 'test/simulation/cluster/recovery.long.test.ts',
    edits: [
      {
        file: `${FOLDER}/recovery/recovery.ts`,
        from: 'isBehind || replay.outdated.has(group)',
        to: 'replay.outdated.has(group)'
      }
    ]
  }
]
