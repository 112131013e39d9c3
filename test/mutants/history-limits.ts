import type { Mutant } from './mutant.ts'

const BLOCKS = 'test/unit/core/state/history/partition-history.slow.test.ts'
const REWIND = 'test/unit/core/state/history/rewind.test.ts'
const DAMAGE = 'test/simulation/storage/history.long.test.ts'
const MEMORY = 'test/simulation/storage/history-memory.long.test.ts'
const APPLIED = 'test/simulation/storage/applied-memory.long.test.ts'

export const HISTORY_LIMIT_MUTANTS: readonly Mutant[] = [
  {
    id: 'M3300',
    description: 'a follower applies entries faster than it can flush their history',
    detectedBy: MEMORY,
    edits: [
      {
        file: 'src/core/replication/log/log-replica.ts',
        from: 'if (this.#deps.awaitsFlush(this)) break',
        to: ''
      }
    ]
  },
  {
    id: 'M3301',
    description: 'an entry records any number of large values',
    detectedBy: MEMORY,
    edits: [
      {
        file: 'src/core/state/log-state.ts',
        from: 'step.recordedBytes >= RECORDED_BYTES_MAX',
        to: 'false'
      }
    ]
  },
  {
    id: 'M3302',
    description: 'a history that no flush has room for is kept',
    detectedBy: MEMORY,
    edits: [
      {
        file: 'src/core/replication/space/voter-limits.ts',
        from: 'if (this.#mustUnblockFlush)',
        to: 'if (false)'
      }
    ]
  },
  {
    id: 'M3303',
    description: 'a sweep records any number of large values',
    detectedBy: BLOCKS,
    edits: [
      {
        file: 'src/core/state/commands/partition-commands.ts',
        from: 'history.recordedBytes >= recordedBytesMax',
        to: 'false'
      }
    ]
  },
  {
    id: 'M3304',
    description: 'a REWIND is logged although its block is lost',
    detectedBy: DAMAGE,
    edits: [
      {
        file: 'src/core/replication/sweeping/rewinds.ts',
        from: 'backups.nextRewind(backup, history)',
        to: '({ ...backup, blocks: 1 })'
      }
    ]
  },
  {
    id: 'M3305',
    description: 'a REWIND rebuilds any number of pages',
    detectedBy: REWIND,
    edits: [
      { file: 'src/core/state/backup/rewind.ts', from: 'this.#bytes += after?.length ?? 0', to: '' }
    ]
  },
  {
    id: 'M3340',
    description: 'the history leaves no room for the snapshot of a discarded replica',
    detectedBy: 'test/simulation/storage/catch-up.long.test.ts',
    edits: [
      {
        file: 'src/core/replication/space/disk-shortage.ts',
        from: 'log.isDiscarded || log.suspension',
        to: 'log.suspension'
      }
    ]
  },
  {
    id: 'M4100',
    description: 'unflushed rows stay in memory whatever their size',
    detectedBy: APPLIED,
    edits: [
      {
        file: 'src/core/storage/cache/group-cache.ts',
        from: 'this.#rowMemory.offloadIfFull(value)',
        to: 'value'
      }
    ]
  },
  {
    id: 'M4103',
    description: 'watches keep every value that an entry touches',
    detectedBy: APPLIED,
    edits: [
      {
        file: 'src/core/replication/watches/watches.ts',
        from: 'this.#unmatchedBytes <= bytesMax',
        to: 'true'
      }
    ]
  },
  {
    id: 'M4104',
    description: 'a log prepares any number of large touches',
    detectedBy: APPLIED,
    edits: [
      {
        file: 'src/core/replication/writes/touched-values.ts',
        from: 'intentBytes(log.states) < UNDECIDED_BYTES_MAX',
        to: 'intentBytes(log.states) < Infinity'
      }
    ]
  }
]
