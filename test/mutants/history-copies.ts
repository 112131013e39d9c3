import type { Edit, Mutant } from './mutant.ts'

const DISK_SPACE = 'src/core/replication/writes/disk-space.ts'

function mutant(id: string, description: string, edit: Edit): Mutant {
  const detectedBy = 'test/simulation/storage/history-copies.slow.test.ts'
  return { id, description, detectedBy, edits: [edit] }
}

export const HISTORY_COPY_MUTANTS: readonly Mutant[] = [
  mutant('M7955', 'a transaction reads all values that it copies', {
    file: 'src/core/storage/cache/group-cache.ts',
    from: "part === 'copy' && this.#rowMemory.defersCopies &&",
    to: 'false &&'
  }),
  mutant('M7956', 'the size of the history omits the unread values', {
    file: 'src/core/state/history/partition-history.ts',
    from: 'end.offset + (unread?.length ?? 0)',
    to: 'end.offset'
  }),
  mutant('M7960', 'writes wait for a flush that copies unread values', {
    file: 'src/core/local-replicas/replica-services.ts',
    from: ' - flusher.copyingBytes',
    to: ''
  }),
  mutant('M7957', 'a low disk accepts a copy of any size', {
    file: DISK_SPACE,
    from: '!isLow || bytes <= bytesMax',
    to: 'true'
  }),
  mutant('M7958', 'a leader with room accepts a copy that fills its followers', {
    file: DISK_SPACE,
    from: " || partitions.some(({ group }) => spaceProblem(deps, group, 'grows'))",
    to: ''
  }),
  mutant('M7959', 'a low disk accepts any copy for a Redis command', {
    file: 'src/interfaces/redis/leader/long-write.ts',
    from: 'replica.state.history.isRecording ? replacedBytes : 0',
    to: '0'
  })
]
