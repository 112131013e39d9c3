import type { Mutant } from './mutant.ts'

/** Of replicas that move. There is no M5 and no M6: they are about leases, and there are none. */
export const MOVE_MUTANTS: readonly Mutant[] = [
  {
    id: 'M7',
    description: 'a leader changes members before it has committed in its term',
    edits: [
      {
        file: 'src/raft/raft.ts',
        from: '  if (log.term(log.commit) !== core.term) return false\n',
        to: ''
      },
      {
        file: 'src/placement/membership-change.ts',
        from: 'if (isCommitted && raft.committedInTerm && !raft.transferring)',
        to: 'if (isCommitted && !raft.transferring)'
      }
    ]
  },
  {
    id: 'M8',
    description: 'a newcomer votes at once',
    edits: [
      {
        file: 'src/placement/membership-change.ts',
        from: '!member.voter && hasCaughtUp(status, member.replica)',
        to: '!member.voter'
      }
    ]
  },
  {
    id: 'M9',
    description: 'a replica that left leaves no tombstone',
    edits: [
      {
        file: 'src/server/data/open-replicas.ts',
        from: 'groups.map((group) => [group.group, group])',
        to: 'groups.filter(({ replica }) => replica !== 0).map((group) => [group.group, group])'
      }
    ]
  },
  {
    id: 'M14',
    description: 'a snapshot brings no sessions, locks and parts of transactions',
    edits: [
      {
        file: 'src/replication/snapshot-receiver.ts',
        from: 'this.#writer.put(entries, (fault) => {',
        to: `const brought = entries.filter(([key]) => ![0x73, 0x6c, 0x74].includes(key[0] ?? 0))
    this.#writer.put(brought, (fault) => {`
      }
    ]
  },
  {
    id: 'M30',
    description: 'a node whose disk was wiped is let in under its old id',
    edits: [
      {
        file: 'src/server/cluster/membership.ts',
        from: 'if (record !== undefined && record.storeId !== hello.storeId) {',
        to: 'if (record !== undefined && record.storeId.length < 0) {'
      },
      {
        file: 'src/server/cluster/membership.ts',
        from: 'if (record !== undefined && record.storeId !== storeId) {',
        to: 'if (record !== undefined && record.storeId.length < 0) {'
      },
      {
        file: 'src/state/cluster.ts',
        from: 'if (known !== undefined && known.storeId !== node.storeId) {',
        to: 'if (known !== undefined && known.storeId.length < 0) {'
      }
    ]
  },
  {
    id: 'M34',
    description: 'takes the pieces of a snapshot as they come, twice and in any order',
    edits: [
      {
        file: 'src/replication/snapshot-receiver.ts',
        from: 'if (chunk.sequence !== this.#receivedChunks || this.#complete) {',
        to: 'if (this.#complete) {'
      },
      {
        file: 'src/replication/snapshot-receiver.ts',
        from: 'if (!this.#verify(entries, last)) {',
        to: 'if (!this.#verify(entries, last) && entries.length < 0) {'
      }
    ]
  }
]
