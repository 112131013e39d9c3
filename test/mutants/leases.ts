import type { Edit, Mutant } from './mutant.ts'

const LEASES = 'src/core/state/locks/leases.ts'
const LOCKS = 'src/core/state/locks/locks.ts'
const STATE_TEST = 'test/unit/core/state/locks/leases.test.ts'
const HOLD_TEST = 'test/simulation/recipes/hold.slow.test.ts'
const SCAN_TEST = 'test/simulation/requests/leased-scans.test.ts'
const CLAIM = 'src/layers/queue/claim.ts'
const DISPATCH_TEST = 'test/simulation/recipes/dispatch.test.ts'
const QUEUE_TEST = 'test/simulation/recipes/queue.slow.test.ts'

function mutant(id: string, description: string, detectedBy: string, edit: Edit): Mutant {
  return { id, description, detectedBy, edits: [edit] }
}

export const LEASE_MUTANTS: readonly Mutant[] = [
  mutant('M1800', 'the end of a grant keeps its keys', STATE_TEST, {
    file: LOCKS,
    from: 'if (!lock.isInternal) this.#leases.onGrantEnd(entry.token)',
    to: ''
  }),
  mutant('M1801', 'an overwritten key stays with its old grant', STATE_TEST, {
    file: 'src/core/state/keys/keys.ts',
    from: 'this.leases.update(key, before?.lease, next?.lease)',
    to: 'if (next?.lease) this.leases.update(key, before?.lease, next.lease)'
  }),
  mutant('M1802', 'a leased key expires while a transaction holds it', STATE_TEST, {
    file: LEASES,
    from: '.filter((key) => !this.#deps.isHeld(key))',
    to: ''
  }),
  mutant('M1803', 'a key that a transaction held outlives its grant for ever', STATE_TEST, {
    file: 'src/core/state/two-phase-commit/transactions.ts',
    from: 'if (this.#locks.wasUsed) this.#leases.onResolved(part.holds)',
    to: ''
  }),
  mutant('M1804', 'a semaphore admits one holder too many', STATE_TEST, {
    file: LOCKS,
    from: 'holders.length >= first.limit',
    to: 'holders.length > first.limit'
  }),
  mutant('M1805', 'a backup has leased keys', 'test/simulation/backup/restore.slow.test.ts', {
    file: 'src/core/replication/backup/row-replies.ts',
    from: 'if (record.lease !== undefined && !backup.isSnapshot) return undefined',
    to: ''
  }),
  mutant('M1806', 'hold queues behind its own grant after an outage', HOLD_TEST, {
    file: 'src/client/locks/hold.ts',
    from: 'if (!(await this.#renew())) this.#grant = await this.#acquire()',
    to: 'this.#grant = await this.#acquire()'
  }),
  mutant('M1807', 'hold does not notice that its key is gone', HOLD_TEST, {
    file: LOCKS,
    from: 'checksKey && !this.#leases.has(number, lock.key)',
    to: 'undefined'
  }),
  mutant('M1808', 'a scan does not mark a leased key that it reads alone', SCAN_TEST, {
    file: 'src/core/replication/multi-key-reads/scans.ts',
    from: 'mark = markOf(record?.lease, request)',
    to: ''
  }),
  mutant('M1810', 'a job is completed without its lock', QUEUE_TEST, {
    file: CLAIM,
    from: 'for (const check of this.#checks) own.check(check)',
    to: ''
  }),
  mutant('M1811', 'the attempt of a worker that crashes is not counted', QUEUE_TEST, {
    file: CLAIM,
    from: "const counts = [this.#put('tries', attempt)]",
    to: "const counts = [this.#put('tries', 0)]"
  }),
  mutant('M1812', 'a job whose completion has failed is removed', QUEUE_TEST, {
    file: 'src/layers/queue/handler-call.ts',
    from: "(error: unknown) => ({ type: 'failed', error })",
    to: "() => ({ type: 'returned' })"
  }),
  mutant('M1813', 'a leader keeps the queues of an earlier term', DISPATCH_TEST, {
    file: 'src/interfaces/queues/feature.ts',
    from: 'if (isServed && replica.term === partition.term) return partition',
    to: 'if (isServed || replica.term >= partition.term) return partition'
  }),
  mutant('M1814', 'an idle worker does not look for the new leader', QUEUE_TEST, {
    file: 'src/layers/queue/worker.ts',
    from: 'if (!this.#knowsLeader) await this.#store.findLeader(signal)',
    to: ''
  })
]
