import type { Random } from '../../../src/base/platform/random.ts'
import { utf8, utf8Text } from '../../../src/base/protocol/bytes.ts'
import type { Failure } from '../../../src/base/protocol/errors.ts'
import type { ReadRecord } from '../../../src/base/protocol/reads/read.ts'
import { readSnapshot } from '../../../src/client/operations/transactions/consistent-get.ts'
import { runTransaction } from '../../../src/client/operations/transactions/transaction.ts'
import type { TransactionStep } from '../../../src/client/operations/transactions/transaction-steps.ts'
import type { SimulatedClient } from '../../../src/testing/simulation/client.ts'
import { Violation } from '../../../src/testing/simulation/violation.ts'
import type { SimulatedCluster } from '../../support/simulation/simulated-cluster.ts'
import { routerContext } from '../harness/callers.ts'
import { settle } from '../harness/liveness.ts'

const WRITERS = 3
const OPTIONS = { timeoutMs: 20_000 }

/**
 * Goal: on a cluster that has recovered, a wide snapshot and a wide transaction succeed beside
 * writers that never pause, and so does every write. Method: the writers keep a total of 0.
 */
export function checkNobodyStarves(cluster: SimulatedCluster, random: Random): void {
  const { clients } = cluster
  cluster.network.resetLatency()
  const pick = <T>(from: readonly T[]): T => from[random.below(from.length)] as T
  const context = () => routerContext(pick<SimulatedClient>(clients).router)
  const keys = Array.from({ length: 65 + random.below(60) }, (_, i) => utf8(`wide/${i}`))
  let [readers, writers] = [2, WRITERS]
  const write = (): void => {
    const amounts = pick([[0], [1, -1]])
    const steps = amounts.map((by): TransactionStep => ({ type: 'increment', key: pick(keys), by }))
    runTransaction(context(), { if: [], steps, otherwise: [] }, OPTIONS, (outcome) => {
      if (!outcome.ok) throw starved('a write beside wide transactions', outcome.failure)
      if (readers > 0) write()
      else writers--
    })
  }
  const onRead = (records: readonly (ReadRecord | undefined)[]): void => {
    const total = records.reduce((sum, it) => sum + Number(it ? utf8Text(it.value) : 0), 0)
    if (total !== 0) throw new Violation(`a wide read found a total of ${total} instead of 0`)
    readers--
  }
  for (let i = 0; i < WRITERS; i++) write()
  readSnapshot(context(), keys, OPTIONS, (outcome) => {
    if (!outcome.ok) throw starved('a wide snapshot', outcome.failure)
    onRead(outcome.records)
  })
  const gets = keys.map((key): TransactionStep => ({ type: 'get', key }))
  const steps: TransactionStep[] = [...gets, { type: 'increment', key: pick(keys), by: 0 }]
  runTransaction(context(), { if: [], steps, otherwise: [] }, OPTIONS, (outcome) => {
    if (!outcome.ok) throw starved('a wide transaction', outcome.failure)
    onRead(outcome.results.map((result) => (result.type === 'got' ? result.record : undefined)))
  })
  settle(cluster, 2 * OPTIONS.timeoutMs, () =>
    readers + writers === 0 ? undefined : 'wide transactions or their writers have no answer'
  )
}

function starved(what: string, { code, message }: Failure): Violation {
  return new Violation(`${what} failed after the faults ended: ${code}, ${message}`)
}
