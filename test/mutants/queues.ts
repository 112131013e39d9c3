import type { Mutant } from './mutant.ts'

const FAILURES = 'test/simulation/recipes/queue-failures.slow.test.ts'
const RERUNS = 'test/simulation/recipes/queue-reruns.slow.test.ts'
const SCHEDULES = 'test/simulation/recipes/queue-schedules.slow.test.ts'
const STATISTICS = 'test/simulation/recipes/queue-statistics.slow.test.ts'

export const QUEUE_MUTANTS: readonly Mutant[] = [
  {
    id: 'M2860',
    description: 'a transaction does not wait for the writes of its tables',
    detectedBy: 'test/simulation/tables/within.test.ts',
    edits: [
      {
        file: 'src/layers/tables/table-transaction.ts',
        from: 'attemptOf(this.#tx).work.track(write)',
        to: 'void write'
      }
    ]
  },
  {
    id: 'M2861',
    description: 'a job that has crashed its worker runs beside others',
    detectedBy: FAILURES,
    edits: [{ file: 'src/layers/queue/claim.ts', from: 'Number(hasCrashed)', to: '0' }]
  },
  {
    id: 'M2862',
    description: 'the isolated jobs of two queues run together',
    detectedBy: FAILURES,
    edits: [
      {
        file: 'src/client/operations/job-workers.ts',
        from: 'new Semaphore(1)',
        to: 'new Semaphore(2)'
      }
    ]
  },
  {
    id: 'M2863',
    description: 'a stop uses up an attempt',
    detectedBy: FAILURES,
    edits: [
      {
        file: 'src/layers/queue/worker.ts',
        from: "if (outcome.type === 'stopped') await claim.undo()",
        to: ''
      }
    ]
  },
  {
    id: 'M2864',
    description: 'a retried job deletes the key of a newer job',
    detectedBy: 'test/simulation/recipes/queue.slow.test.ts',
    edits: [
      { file: 'src/layers/queue/keyed-job.ts', from: 'equalBytes(holder.value, id)', to: 'true' }
    ]
  },
  {
    id: 'M2865',
    description: 'the changes during a read are not counted',
    detectedBy: STATISTICS,
    edits: [{ file: 'src/interfaces/queues/job-counter.ts', from: 'this.#missed = []', to: '' }]
  },
  {
    id: 'M2866',
    description: 'a leader keeps the job counts of an earlier term',
    detectedBy: STATISTICS,
    edits: [
      {
        file: 'src/interfaces/queues/statistics.ts',
        from: 'leads(replica) && isSameTerm &&',
        to: ''
      }
    ]
  },
  {
    id: 'M2960',
    description: 'a suspect runs beside an isolated job',
    detectedBy: FAILURES,
    edits: [{ file: 'src/layers/queue/isolation.ts', from: ": 'suspect'", to: ": 'shared'" }]
  },
  {
    id: 'M2961',
    description: 'a failed scan looks like an empty queue',
    detectedBy: 'test/simulation/recipes/dispatch.test.ts',
    edits: [
      {
        file: 'src/interfaces/queues/dispatcher.ts',
        from: 'read.ok ? undefined : read.failure',
        to: 'undefined'
      }
    ]
  },
  {
    id: 'M2962',
    description: 'a new leader overlooks idle queues in namespaces',
    detectedBy: STATISTICS,
    edits: [
      { file: 'src/interfaces/queues/queue-search.ts', from: '[ROOT, ALL_TEXT]', to: '[ROOT]' }
    ]
  },
  {
    id: 'M2963',
    description: 'the search for queues is not paced',
    detectedBy: STATISTICS,
    edits: [
      { file: 'src/interfaces/queues/statistics.ts', from: 'this.#searchBudget <= 0', to: 'false' }
    ]
  },
  {
    id: 'M7040',
    description: 'a schedule trusts the clock of its process',
    detectedBy: SCHEDULES,
    edits: [
      {
        file: 'src/layers/queue/schedule.ts',
        from: 'await this.#pool.date(namespace.fullKey(this.#progressKey), signal)',
        to: 'raw.runtime.now()'
      }
    ]
  },
  {
    id: 'M8960',
    description: 'a schedule skips a run that was moved earlier',
    detectedBy: SCHEDULES,
    edits: [
      {
        file: 'src/layers/queue/schedule.ts',
        from: 'this.#times().replacementOf(next)',
        to: 'next'
      }
    ]
  },
  {
    id: 'M7041',
    description: 'a schedule ignores the jobs of other processes',
    detectedBy: SCHEDULES,
    edits: [{ file: 'src/layers/queue/schedule.ts', from: 'Math.max(last, ', to: 'Math.max(0, ' }]
  },
  {
    id: 'M7042',
    description: 'a rerun begins before its predecessor has ended',
    detectedBy: RERUNS,
    edits: [
      { file: 'src/layers/queue/worker.ts', from: 'await claim.postponeIfBlocked()', to: 'false' }
    ]
  },
  {
    id: 'M7043',
    description: 'a job begins with a value that was replaced',
    detectedBy: RERUNS,
    edits: [{ file: 'src/layers/queue/claim.ts', from: 'isDue, isUnchanged', to: 'isDue' }]
  },
  {
    id: 'M7044',
    description: 'the end of a job deletes the key of its rerun',
    detectedBy: RERUNS,
    edits: [{ file: 'src/layers/queue/claim.ts', from: ', ...release.checks', to: '' }]
  },
  {
    id: 'M7045',
    description: 'a job joins the trace of its worker',
    detectedBy: 'test/simulation/recipes/queue-tracing.test.ts',
    edits: [
      {
        file: 'src/layers/queue/trace-context.ts',
        from: 'extract(ROOT_CONTEXT',
        to: 'extract(context.active()'
      }
    ]
  },
  {
    id: 'M7090',
    description: 'a time gets no job if the clocks skip it up to midnight',
    detectedBy: 'test/unit/layers/queue/cron-times.slow.test.ts',
    edits: [{ file: 'src/layers/queue/cron-times.ts', from: 'if (isSkipped)', to: 'if (false)' }]
  },
  {
    id: 'M7091',
    description: 'a rerun changes the value of a retried dead letter',
    detectedBy: RERUNS,
    edits: [
      {
        file: 'src/layers/queue/keyed-job.ts',
        from: "this.#tx.put(JOB_KEYS.tries + id, utf8('0'))",
        to: ''
      }
    ]
  }
]
