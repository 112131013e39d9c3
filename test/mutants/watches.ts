import type { Mutant } from './mutant.ts'

export const WATCH_MUTANTS: readonly Mutant[] = [
  {
    id: 'M150',
    description: 'a change has its revision for a position, also where a transaction is decided later',
    edits: [
      {
        file: 'src/state/keys.ts',
        from: 'listener?.({ position, rowKey, record, revision: next.revision, expired: false })',
        to: `const { revision: own } = next
    listener?.({ position: own, rowKey, record, revision: own, expired: false })`
      }
    ]
  },
  {
    id: 'M151',
    description: 'a history goes on over a snapshot, as if nothing had been left out',
    edits: [
      {
        file: 'src/replication/watches.ts',
        from: `      tracked.state.listener = undefined
      this.onOpened(replica)
`,
        to: `      const { history } = tracked
      replica.state.listener = (change) => history.add(change)
      this.#histories.set(replica, { ...tracked, state: replica.state })
`
      }
    ]
  },
  {
    id: 'M152',
    description: 'a node that remembers too little tells what it has',
    edits: [
      {
        file: 'src/replication/watches.ts',
        from: 'if (after < history.compactedUpTo) {',
        to: 'if (after < 0) {'
      }
    ]
  },
  {
    id: 'M153',
    description: 'a watch that goes on in the middle of a transaction is told its beginning again',
    edits: [
      {
        file: 'src/operations/watcher.ts',
        from: 'if (position === feed.after + 1 && ordinal < feed.skip) continue',
        to: 'if (position === feed.after + 1 && ordinal < 0) continue'
      }
    ]
  },
  {
    id: 'M154',
    description: 'a cursor says that all of an answer was told when its first change was',
    edits: [
      {
        file: 'src/operations/watcher.ts',
        from: '? { position: next === undefined ? upTo : position }',
        to: '? { position: upTo }'
      }
    ]
  }
]
