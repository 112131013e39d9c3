import type { Mutant } from './mutant.ts'

const detectedBy = 'test/processes/node/history-interfaces.long.test.ts'

export const HTTP_HISTORY_MUTANTS: readonly Mutant[] = [
  {
    id: 'M3280',
    detectedBy,
    description: 'the feed over HTTP needs no permission',
    edits: [
      {
        file: 'src/interfaces/backend/guarded-backend.ts',
        from: 'feed && guardWatch(feed, caller, { action, trace }, onUpdate)',
        to: 'feed'
      }
    ]
  },
  {
    id: 'M3281',
    detectedBy,
    description: 'a stream that reconnects begins at its first time again',
    edits: [
      {
        file: 'src/interfaces/http/routes/watch-start.ts',
        from: '{ from: lastEventId }',
        to: '{ ...query, from: lastEventId }'
      }
    ]
  },
  {
    id: 'M3282',
    detectedBy: 'test/unit/interfaces/http/output/feed-budget.test.ts',
    description: 'feeds take turns in overdrawing the output budget',
    edits: [
      {
        file: 'src/interfaces/http/output/feed-budget.ts',
        from: 'this.#onAccepted()',
        to: 'this.endGrant(); this.#onAccepted()'
      }
    ]
  }
]
