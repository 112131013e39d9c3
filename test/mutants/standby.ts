import type { Mutant } from './mutant.ts'

const BACKUPS = 'test/simulation/standby/backups.slow.test.ts'
const HELD = 'test/simulation/standby/held-moment.slow.test.ts'
const PROMOTION = 'test/simulation/standby/promotion.slow.test.ts'
const RECOVERY = 'test/simulation/standby/recovery.slow.test.ts'
const STEPS = 'test/simulation/standby/steps.slow.test.ts'
const ROLES = 'test/simulation/standby/roles.long.test.ts'

export const STANDBY_MUTANTS: readonly Mutant[] = [
  {
    id: 'M7100',
    detectedBy: STEPS,
    description: 'a standby sweeps expired keys',
    edits: [
      {
        file: 'src/core/replication/sweeping/expired-keys.ts',
        from: 'if (barriers.isSealed) return undefined',
        to: ''
      },
      {
        file: 'src/core/state/commands/partition-commands.ts',
        from: 'if (barriers.isSealed) return keys.expiries.schedule(context.time)',
        to: ''
      }
    ]
  },
  {
    id: 'M7101',
    detectedBy: STEPS,
    description: 'a rename into another partition of the standby brings no pages',
    edits: [
      { file: 'src/layers/moments/fold.ts', from: ' && this.#areTogether(set.owner, key)', to: '' }
    ]
  },
  {
    id: 'M7102',
    detectedBy: STEPS,
    description: 'the writes of a step share one revision',
    edits: [
      {
        file: 'src/layers/sealed-cluster/copied-writes.ts',
        from: 'revisionOf ? 0 : rankOf(write)',
        to: '0'
      }
    ]
  },
  {
    id: 'M7103',
    detectedBy: STEPS,
    description: 'a promotion keeps a part of an oversized step',
    edits: [
      {
        file: 'src/layers/sealed-cluster/promote.ts',
        from: 'if (!isIncomplete(cursor)) return',
        to: 'return'
      }
    ]
  },
  {
    id: 'M7104',
    detectedBy: STEPS,
    description: 'a copier takes a write that an earlier flush hides',
    edits: [
      {
        file: 'src/layers/moments/history-decoder.ts',
        from: 'if (!isHidden) return false',
        to: 'return false'
      }
    ]
  },
  {
    id: 'M7105',
    detectedBy: STEPS,
    description: 'a Redis flush reaches the standby only with its sweep',
    edits: [
      {
        file: 'src/layers/sealed-cluster/copied-writes.ts',
        from: 'if (flushes.length === 0) return',
        to: 'return'
      }
    ]
  },
  {
    id: 'M7106',
    detectedBy: STEPS,
    description: 'an alignment leaves the later keys of a hash tag behind',
    edits: [
      { file: 'src/layers/sealed-cluster/align.ts', from: ' && !tags.includes(wanted)', to: '' }
    ]
  },
  {
    id: 'M7107',
    detectedBy: ROLES,
    description: 'a late seal closes a promoted cluster',
    edits: [
      {
        file: 'src/core/state/commands/partition-commands.ts',
        from: "if (epoch < seal.epoch) return { type: 'absent' }\n  if (epoch > seal.epoch) {",
        to: 'if (epoch !== seal.epoch) {'
      }
    ]
  },
  {
    id: 'M7108',
    detectedBy: ROLES,
    description: 'users are copied after a promotion',
    edits: [
      { file: 'src/layers/sealed-cluster/promote.ts', from: 'await fenceUsers(target)', to: '' }
    ]
  },
  {
    id: 'M7109',
    detectedBy: 'test/simulation/standby/cursor.slow.test.ts',
    description: 'a cursor from before the seal is trusted',
    edits: [
      {
        file: 'src/base/protocol/standby.ts',
        from: 'revision > seal.since ? epoch === seal.epoch : epoch < seal.epoch',
        to: 'epoch <= seal.epoch'
      }
    ]
  },
  {
    id: 'M7110',
    detectedBy: RECOVERY,
    description: 'the lost partitions of a recovered standby are open',
    edits: [
      {
        file: 'src/core/recovery/seals.ts',
        from: 'barriers.seal.epoch < latest.epoch',
        to: 'false'
      }
    ]
  },
  {
    id: 'M7111',
    detectedBy: PROMOTION,
    description: 'a promotion leaves the later keys of a hash tag behind',
    edits: [
      {
        file: 'src/layers/sealed-cluster/changed-keys.ts',
        from: '!isCreated && hasOrderedRevision(key)',
        to: 'false'
      }
    ]
  },
  {
    id: 'M7112',
    detectedBy: 'test/simulation/standby/background.slow.test.ts',
    description: 'a standby offers jobs',
    edits: [
      {
        file: 'src/interfaces/queues/dispatcher.ts',
        from: 'this.#deps.state.barriers.isSealed',
        to: 'false'
      }
    ]
  },
  {
    id: 'M7113',
    detectedBy: 'test/simulation/standby/background.slow.test.ts',
    description: 'an erasure waits for the expired keys of a standby',
    edits: [
      {
        file: 'src/core/replication/sweeping/pending-deletions.ts',
        from: 'if (barriers.isSealed)',
        to: 'if (false)'
      }
    ]
  },
  {
    id: 'M7114',
    detectedBy: 'test/simulation/standby/background.slow.test.ts',
    description: 'an erasure keeps trying to delete the chunks of a standby',
    edits: [{ file: 'src/node/unused-keys.ts', from: '(await isStandby(cluster)) || ', to: '' }]
  },
  {
    id: 'M7115',
    detectedBy: 'test/simulation/standby/scripts.test.ts',
    description: 'a standby forgets a loaded script',
    edits: [
      {
        file: 'src/interfaces/redis/executor/catalog-store.ts',
        from: 'this.#unstored.set(script, value)',
        to: ''
      }
    ]
  },
  {
    id: 'M7175',
    detectedBy: 'test/simulation/standby/comparison.long.test.ts',
    description: 'a comparison holds a value of every partition',
    edits: [
      {
        file: 'src/layers/sealed-cluster/comparison.ts',
        from: 'Math.min(needed, ',
        to: 'Math.min(1, '
      }
    ]
  },
  {
    id: 'M7176',
    detectedBy: 'test/simulation/standby/comparison.long.test.ts',
    description: 'the reads of a comparison time out on a thin link',
    edits: [
      {
        file: 'src/layers/moments/moment-data.ts',
        from: ' + transferMsMax(IN_FLIGHT_BYTES)',
        to: ''
      }
    ]
  },
  {
    id: 'M7177',
    detectedBy: 'test/simulation/standby/comparison.long.test.ts',
    description: 'a standby saves old rows throughout its first copy',
    edits: [{ file: 'src/layers/sealed-cluster/align.ts', from: 'left === 0', to: 'left < 0' }]
  },
  {
    id: 'M7190',
    detectedBy: 'test/unit/core/state/two-phase-commit/transactions.test.ts',
    description: 'a refusal at the anchor decides nothing',
    edits: [
      {
        file: 'src/core/state/two-phase-commit/transactions.ts',
        from: "stored.type === 'refused' ? ABORTED : ",
        to: ''
      }
    ]
  },
  {
    id: 'M7191',
    detectedBy: STEPS,
    description: 'the pieces of a step divide a revision',
    edits: [
      { file: 'src/layers/sealed-cluster/copied-writes.ts', from: 'write.ownRevision ?? ', to: '' }
    ]
  },
  {
    id: 'M7192',
    detectedBy: 'test/simulation/standby/rollback.test.ts',
    description: 'a running copier follows a source that was rolled back',
    edits: [{ file: 'src/layers/moments/rollback.ts', from: '> PAUSE_MS', to: '> Infinity' }]
  },
  {
    id: 'M7193',
    detectedBy: 'test/simulation/standby/large-values.long.test.ts',
    description: 'the merge reads a large value of every partition ahead',
    edits: [{ file: 'src/client/operations/changes/change-merger.ts', from: 'hasRoom && ', to: '' }]
  },
  {
    id: 'M7194',
    detectedBy: BACKUPS,
    description: 'an increment omits the keys of an alignment',
    edits: [{ file: 'src/layers/moments/whole-moment.ts', from: ', settledUpTo: 0', to: '' }]
  },
  {
    id: 'M7195',
    detectedBy: BACKUPS,
    description: 'a backup misses the pieces around its cut',
    edits: [
      {
        file: 'src/layers/moments/whole-moment.ts',
        from: ' && isSamePeriod(before, after)',
        to: ''
      }
    ]
  },
  {
    id: 'M7196',
    detectedBy: BACKUPS,
    description: 'an incomplete moment is backed up after a promotion',
    edits: [{ file: 'src/layers/moments/whole-moment.ts', from: ' || stamp < beganAt', to: '' }]
  },
  {
    id: 'M7203',
    detectedBy: BACKUPS,
    description: 'the cursor of an earlier seal hides a first copy from a backup',
    edits: [
      { file: 'src/layers/moments/whole-moment.ts', from: 'a?.epoch === b?.epoch && ', to: '' }
    ]
  },
  {
    id: 'M7204',
    detectedBy: PROMOTION,
    description: 'a rejoin seals a cluster that was promoted meanwhile',
    edits: [{ file: 'src/layers/standby/follow.ts', from: 'sealedEpochOf(role)', to: 'undefined' }]
  },
  {
    id: 'M7205',
    detectedBy: PROMOTION,
    description: 'a rejoin refuses the file of its first attempt',
    edits: [{ file: 'src/cli/standby/follow.ts', from: 'isConfirmed = true', to: '' }]
  },
  {
    id: 'M7206',
    detectedBy: RECOVERY,
    description: 'the old source may rejoin a recovered cluster',
    edits: [{ file: 'src/core/recovery/seals.ts', from: ', promotion: undefined', to: '' }]
  },
  {
    id: 'M7290',
    detectedBy: HELD,
    description: 'the last whole moment of a standby has a lease',
    edits: [{ file: 'src/core/state/backup/backups.ts', from: "step === 'hold' ? HELD : ", to: '' }]
  },
  {
    id: 'M7291',
    detectedBy: HELD,
    description: 'a late copier ends the moment that a standby holds',
    edits: [{ file: 'src/core/state/backup/backups.ts', from: 'one.id < id', to: 'one.id !== id' }]
  },
  {
    id: 'M7207',
    detectedBy: BACKUPS,
    description: 'an undo reverts a piece of a step',
    edits: [
      {
        file: 'src/layers/backup/undo/undo.ts',
        from: ' &&\n  isWhole(decodeCursor(value)) &&\n  isWhole(decodeCursor(previous?.value))',
        to: ''
      }
    ]
  },
  {
    id: 'M7970',
    detectedBy: PROMOTION,
    description: 'a promotion forgets the consent to end a rehearsal',
    edits: [{ file: 'src/layers/sealed-cluster/promote.ts', from: 'revertsPromotions || ', to: '' }]
  },
  {
    id: 'M8372',
    detectedBy: PROMOTION,
    description: 'a new copier hides a spare that would revert a promotion',
    edits: [
      { file: 'src/layers/standby/follow.ts', from: '(revertsPromotions || !this', to: '(!this' }
    ]
  },
  {
    id: 'M7971',
    detectedBy: PROMOTION,
    description: '--yes reverts a promotion that ended a rejoin',
    edits: [
      {
        file: 'src/layers/sealed-cluster/promote.ts',
        from: 'isRejoin && stamp === 0',
        to: 'false'
      }
    ]
  }
]
