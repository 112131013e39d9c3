import { expect, test } from 'vitest'
import { OperationMetrics } from '../../../../../src/base/platform/metrics.ts'
import { MINUTE_MS, TrafficHistory } from '../../../../../src/core/server/recording/traffic.ts'
import { ratesOf } from '../../../../../src/interfaces/inspection/cluster/figures.ts'

function newNode() {
  const stats = {
    client: new OperationMetrics(),
    peer: new OperationMetrics(),
    self: new OperationMetrics()
  }
  const history = new TrafficHistory()
  const sampleAt = (ms: number) => history.sample(stats, ms, ms)
  sampleAt(0)
  return { ...stats, history, sampleAt }
}

test('rates add up over nodes, and percentiles weigh each request equally', () => {
  const [busy, quiet] = [newNode(), newNode()]
  for (let i = 0; i < 98; i++) busy.client.record('get', 'ok', 0.7)
  for (const kind of ['put', 'transact', 'prepare', 'watch']) quiet.peer.record(kind, 'ok', 70)
  busy.sampleAt(1_000)
  quiet.sampleAt(2_000)
  expect(ratesOf([busy.history.latest, quiet.history.latest])).toEqual({
    reads: 98,
    writes: 0.5,
    transactions: 0.5,
    errors: 0,
    p50Ms: 0.76,
    p99Ms: 75
  })
})

test('a failure counts once, and is forgotten after an hour', () => {
  const { client, self, history, sampleAt } = newNode()
  for (const code of ['overloaded', 'not_leader']) client.record('put', code, 0)
  self.record('put', 'overloaded', 0)
  history.httpErrors = () => Object.entries({ overloaded: 1, conflict: 3, not_found: 9 })
  sampleAt(1_000)
  expect(ratesOf([history.latest]).errors).toBe(2)
  expect(history.hourFrom(0).errorCodes).toEqual({ overloaded: 2, conflict: 3 })
  expect(history.hourFrom(1).errorCodes).toEqual({})
  sampleAt(60 * MINUTE_MS)
  expect(history.hourFrom(1).errorCodes).toEqual({})
})
