import type { Edit, Mutant } from './mutant.ts'

const FOLDER = 'src/core'
const ROW_REPAIR = 'test/simulation/storage/row-repair.long.test.ts'

/** A mutant with one edit, which the scenarios of repairs detect. */
function mutant(id: string, description: string, file: string, edit: [string, string]): Mutant {
  const [from, to] = edit
  const edits = [{ file: `${FOLDER}/integrity/${file}.ts`, from, to }]
  return { id, description, detectedBy: ROW_REPAIR, edits }
}

function quarantineMutant(id: string, description: string, edit: Mutant['edits'][number]): Mutant {
  const detectedBy = 'test/simulation/storage/quarantine.long.test.ts'
  return { id, description, detectedBy, edits: [edit] }
}

function lossMutant(id: string, description: string, edit: Mutant['edits'][number]): Mutant {
  const detectedBy = 'test/simulation/storage/lost-values.long.test.ts'
  return { id, description, detectedBy, edits: [edit] }
}

function unappliedMutant(id: string, description: string, edit: Omit<Edit, 'file'>): Mutant {
  const file = 'src/core/replication/maintenance/log-truncation.ts'
  const detectedBy = 'test/simulation/storage/unapplied-entries.slow.test.ts'
  return { id, description, detectedBy, edits: [{ file, ...edit }] }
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
          '    if (this.#deps.nodeReplicas.getLog(log)?.damage) return\n' +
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
    "=== undefined) return 'damaged'",
    "=== undefined) return 'intact'"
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
  },
  mutant('M2700', 'a scrub keeps a damaged identity or map', 'scrubber', [
    '      file.restore()\n',
    ''
  ]),
  quarantineMutant('M2701', 'a record with a damaged key counts as absent', {
    file: 'src/core/state/rows/quarantine.ts',
    from: 'this.forbidsAbsence ? rowKey[0] === DATA_PREFIX[0] :',
    to: 'this.forbidsAbsence ? false :'
  }),
  quarantineMutant('M2702', 'a touch stores the head of a lost value', {
    file: 'src/core/state/keys/keys.ts',
    from: "type === 'put' || type === 'delete' ||",
    to: "type === 'put' || type === 'touch' || type === 'delete' ||"
  }),
  quarantineMutant('M2703', 'a repair trusts a partition in quarantine', {
    file: `${FOLDER}/integrity/repair/log-repair.ts`,
    from: '!deps.cache.table(group).quarantine',
    to: 'group >= 0'
  }),
  quarantineMutant('M2704', 'a start trusts a partition in quarantine', {
    file: `${FOLDER}/integrity/state-verifier.ts`,
    from: ' || this.#deps.marks().quarantined?.includes(group)',
    to: ''
  }),
  quarantineMutant('M2705', 'a leader proposes a write that needs a lost value', {
    file: 'src/core/replication/writes/refusals.ts',
    from: '    lostRowRefusal(replica, operation, writes.lacksVoter) ??\n',
    to: ''
  }),
  lossMutant('M2710', 'each replica uses its own head of a lost record', {
    file: `${FOLDER}/integrity/repair/loss-agreement.ts`,
    from: 'return { head, stage: PROPOSED }',
    to: 'return { head, stage: DECIDED }'
  }),
  lossMutant('M2711', 'replicas agree on a lost record without a member that is down', {
    file: `${FOLDER}/integrity/repair/loss-agreement.ts`,
    from: '      replies.push(',
    to: '      if (reply !== undefined) replies.push('
  }),
  {
    id: 'M2712',
    description: 'a change of a lost page stores a part of the page',
    detectedBy: 'test/unit/core/state/lost-pages.test.ts',
    edits: [
      {
        file: 'src/core/state/redis/pages.ts',
        from: 'const stored = this.#read(rowKey)\n',
        to: 'const stored = this.#read(rowKey) ?? NO_BYTES\n'
      }
    ]
  },
  unappliedMutant('M2706', 'a damaged replica drops the entries that it has not applied', {
    from: '    const durable = this.#durableIndex(replica)\n',
    to:
      '    const { commit } = replica.raft\n' +
      '    const durable = replica.damage ? commit - 1 : this.#durableIndex(replica)\n'
  }),
  unappliedMutant('M2706b', 'a damaged replica stores entries that no majority needs', {
    from: 'node !== locations.nodeOf(id) && this.#options.hasIntactCopy(node, group)',
    to: 'false'
  }),
  unappliedMutant('M2706c', 'a damaged replica refuses entries that the majority needs', {
    from: 'node !== locations.nodeOf(id) && this.#options.hasIntactCopy(node, group)',
    to: 'true'
  }),
  unappliedMutant('M2706d', 'the entries of a damaged replica take the room of its snapshot', {
    from: 'diskSpace.measure() <= diskSpace.catchUpBytesMin',
    to: 'false'
  })
]
