import type { Mutant } from './mutant.ts'

const OUTCOMES = 'test/simulation/redis/outcomes.long.test.ts'
const POPS = 'test/simulation/redis/pops.long.test.ts'
const OVERDUE = 'test/unit/client/routing/unknown-transaction.test.ts'
const LIMITER = 'test/unit/client/routing/calls/call-limiter.test.ts'

export const REDIS_OUTCOME_MUTANTS: readonly Mutant[] = [
  {
    id: 'M2900',
    detectedBy: OUTCOMES,
    description: 'a commit over partitions times out for an open connection',
    edits: [
      {
        file: 'src/interfaces/redis/executor/distributed-call.ts',
        from: 'allowsLowDisk: true, waiter }',
        to: 'allowsLowDisk: true }'
      }
    ]
  },
  {
    id: 'M2901',
    detectedBy: OUTCOMES,
    description: 'the commit of a batch of pops times out',
    edits: [
      {
        file: 'src/interfaces/redis/executor/pops/pop-batch.ts',
        from: ', waiter: this }',
        to: ' }'
      }
    ]
  },
  {
    id: 'M2902',
    detectedBy: OUTCOMES,
    description: 'one closed connection ends a shared request',
    edits: [
      {
        file: 'src/interfaces/redis/executor/partition-client.ts',
        from: 'this.#runs.every(',
        to: 'this.#runs.some('
      }
    ]
  },
  {
    id: 'M2903',
    detectedBy: OUTCOMES,
    description: 'an overdue Redis request is repeated instead of withdrawn',
    edits: [
      { file: 'src/client/routing/dispatch.ts', from: 'call.waiter?.withdraw?.()', to: 'undefined' }
    ]
  },
  {
    id: 'M2904',
    detectedBy: OUTCOMES,
    description: 'a withdrawn request fails although it has run',
    edits: [
      {
        file: 'src/interfaces/redis/executor/partition-client.ts',
        from: ' && answer.value.length === 0',
        to: ''
      }
    ]
  },
  {
    id: 'M2905',
    detectedBy: OUTCOMES,
    description: 'a blocked pop asks only once for its outcome',
    edits: [
      {
        file: 'src/interfaces/redis/executor/waits.ts',
        from: 'waiter.isAbandoned ||',
        to: 'true ||'
      }
    ]
  },
  {
    id: 'M2906',
    detectedBy: OVERDUE,
    description: 'a write whose requests are dropped counts as not applied',
    edits: [{ file: 'src/client/routing/dispatch.ts', from: '    call.inDoubt = true\n', to: '' }]
  },
  {
    id: 'M2907',
    detectedBy: OVERDUE,
    description: 'an overdue write holds back the results of later ones',
    edits: [
      {
        file: 'src/client/routing/dispatch.ts',
        from: '=== this.#session) this.#retireSession(now)',
        to: '=== undefined) this.#retireSession(now)'
      }
    ]
  },
  {
    id: 'M2908',
    detectedBy: POPS,
    description: 'a pop times out because its keys seem absent',
    edits: [
      {
        file: 'src/interfaces/redis/executor/pops/pop-queue.ts',
        from: '<= this.#provenUpTo',
        to: '> 0'
      }
    ]
  },
  {
    id: 'M2909',
    detectedBy: POPS,
    description: 'a batch of pops does not check the keys that it has skipped',
    edits: [
      {
        file: 'src/interfaces/redis/executor/pops/pop-batch.ts',
        from: '[...reads, ...written]',
        to: '(writes.length > 0 ? written : reads)'
      }
    ]
  },
  {
    id: 'M2910',
    detectedBy: POPS,
    description: 'a pop times out during its commit',
    edits: [
      {
        file: 'src/interfaces/redis/executor/pops/pop-queue.ts',
        from: ' || this.#batch?.served.has(pop)',
        to: ''
      }
    ]
  },
  {
    id: 'M2911',
    detectedBy: POPS,
    description: 'a queue pops for a closed connection',
    edits: [
      {
        file: 'src/interfaces/redis/executor/pops/pop-queue.ts',
        from: 'pop.waiter.isAbandoned || ',
        to: ''
      }
    ]
  },
  {
    id: 'M2912',
    detectedBy: POPS,
    description: 'a commit begins for a closed connection',
    edits: [
      {
        file: 'src/interfaces/redis/executor/distributed-call.ts',
        from: 'if (waiter.isAbandoned)',
        to: 'if (false)'
      }
    ]
  },
  {
    id: 'M2913',
    detectedBy: POPS,
    description: 'the pops of an aborted commit get their elements',
    edits: [
      {
        file: 'src/interfaces/redis/executor/pops/pop-batch.ts',
        from: 'void {\n    this.served.clear()',
        to: 'void {'
      }
    ]
  },
  {
    id: 'M2914',
    detectedBy: POPS,
    description: 'only a command that waits already can be unblocked',
    edits: [
      {
        file: 'src/interfaces/redis/executor/pipeline.ts',
        from: '({ mayBlock }) => mayBlock',
        to: '({ isBlocked }) => isBlocked'
      }
    ]
  },
  {
    id: 'M2915',
    detectedBy: LIMITER,
    description: 'a call overtakes a queued call of its group',
    edits: [
      {
        file: 'src/client/routing/calls/call-limiter.ts',
        from: 'group.queued.size === 0 && ',
        to: ''
      }
    ]
  },
  {
    id: 'M3000',
    detectedBy: POPS,
    description: 'a pop ignores a value of another type that preceded it',
    edits: [
      {
        file: 'src/interfaces/redis/executor/pops/pop-queue.ts',
        from: 'this.#hasProof(pop) ? pop.blocked',
        to: '!this.#notYetBlocked.has(pop) ? pop.blocked'
      }
    ]
  }
]
