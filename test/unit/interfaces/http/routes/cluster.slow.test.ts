import { afterEach, beforeEach, expect, test } from 'vitest'
import type { ClusterView } from '../../../../../src/base/protocol/cluster/view.ts'
import { failure } from '../../../../../src/base/protocol/errors.ts'
import type { HttpServer } from '../../../../../src/interfaces/http/server.ts'
import {
  codeOf,
  type HttpResponse,
  messageOf,
  type RequestParts,
  sendRequest
} from '../../../../support/http/http-client.ts'
import { clusterMap, NOTHING_KNOWN, nodeRecord } from '../../../../support/state/cluster-maps.ts'
import { type FakeBackend, startTestServer } from '../fake-backend.ts'

let server: HttpServer
let backend: FakeBackend

beforeEach(async () => {
  const opened = await startTestServer()
  server = opened.server
  backend = opened.backend
  const nodes = ['a', 'b', 'c', 'd'].map((id) => nodeRecord(id))
  const map = clusterMap(nodes, [
    ['a', 'b', 'c'],
    ['a', 'b', 'c'],
    ['d', 'b', 'c']
  ])
  backend.clusterView = { map, leaders: ['a', 'a', 'd'], ...NOTHING_KNOWN }
})
afterEach(() => server.stop(0))

const send = (line: string, parts?: RequestParts): Promise<HttpResponse> =>
  sendRequest(server.url, line, parts)

async function resultOf(line: string, body?: object): Promise<unknown> {
  const response = await send(line, body === undefined ? {} : { body: JSON.stringify(body) })
  return response.status === 200 ? JSON.parse(response.text) : [response.status, codeOf(response)]
}

test('settings change atomically and the response lists all of them', async () => {
  const changed = await resultOf('PATCH /v1/cluster', { replicas: 2, movesMax: 4 })
  expect(changed).toMatchObject({ epoch: 2, settings: { replicas: 2, movesMax: 4, partitions: 2 } })
  expect(await resultOf('PATCH /v1/cluster', { replicas: 2 })).toEqual(changed)
  expect(await resultOf('GET /v1/cluster')).toMatchObject(changed as object)
  expect(backend.receivedMaps.map(({ epoch }) => epoch)).toEqual([2, 2])
})

test('a change is answered at its timeout if the node cannot save the new map', async () => {
  backend.isDiskHung = true
  const response = await send('PATCH /v1/cluster?timeout=50', { body: '{"movesMax":4}' })
  expect(JSON.parse(response.text).error).toMatchObject({
    code: 'unknown_outcome',
    retryable: true
  })
})

test('an upgrade is offered when possible and raises the version once', async () => {
  const versions = new Map(['a', 'b', 'c', 'd'].map((id) => [id, 8]))
  const view = backend.clusterView as ClusterView
  backend.clusterView = { ...view, versions: new Map([...versions, ['d', 1]]) }
  expect(await resultOf('GET /v1/cluster')).not.toHaveProperty('upgradeTo')
  backend.clusterView = { ...view, versions }
  const before = await resultOf('GET /v1/cluster')
  expect(before).toMatchObject({ upgradeTo: 8, settings: { clusterVersion: 1 } })
  expect(before).toMatchObject({ nodes: [{ version: 8 }, {}, {}, {}] })
  const upgraded = await resultOf('POST /v1/cluster/upgrade')
  expect(upgraded).toMatchObject({ epoch: 2, settings: { clusterVersion: 8 } })
  expect(await resultOf('POST /v1/cluster/upgrade')).toEqual(upgraded)
  expect(await resultOf('GET /v1/cluster')).not.toHaveProperty('upgradeTo')
})

test('an invalid setting changes nothing and the error names the limits', async () => {
  for (const [body, message] of [
    [{ movesMax: 4, replicas: 0 }, /^replicas must be a whole number from 1 to 9, not 0$/],
    [{}, /^the body must have at least one field$/],
    [{ partitions: 8 }, /^unknown field "partitions" in the body$/],
    [{ replicas: '5' }, /^replicas must be a whole number/]
  ] as [object, RegExp][]) {
    const response = await send('PATCH /v1/cluster', { body: JSON.stringify(body) })
    expect([response.status, messageOf(response)]).toEqual([400, expect.stringMatching(message)])
  }
  expect(backend.operations).toEqual([])
})

test('a weight is set and shown, and an invalid weight or leader zone is rejected', async () => {
  const setWeight = (weight: unknown) => resultOf('PUT /v1/cluster/nodes/d/weight', { weight })
  expect(await setWeight(0.29)).toMatchObject({ id: 'd', weight: 0.29 })
  expect(await setWeight(1)).not.toHaveProperty('weight')
  for (const weight of [0, 101, 0.125, '2'])
    expect(await setWeight(weight)).toEqual([400, 'invalid_argument'])
  for (const zone of ['', 'nowhere', 'x'.repeat(300)]) {
    const result = await resultOf('PATCH /v1/cluster', { movesMax: 3, leaderZones: [zone] })
    expect(result).toEqual([400, 'invalid_argument'])
  }
  expect(await resultOf('GET /v1/cluster')).not.toMatchObject({ settings: { movesMax: 3 } })
})

test('spares and a regrouping need the placement sets', async () => {
  const invalid = [400, 'invalid_argument']
  expect(await resultOf('POST /v1/cluster/regroup')).toEqual(invalid)
  for (const body of [{ spares: true }, { placement: 'ring' }, { spares: 'on' }])
    expect(await resultOf('PATCH /v1/cluster', body)).toEqual(invalid)
  const settings = { placement: 'sets', spares: true }
  expect(await resultOf('PATCH /v1/cluster', settings)).toMatchObject({ settings })
  expect(await resultOf('POST /v1/cluster/regroup')).toMatchObject({ settings })
})

test('drain, undrain and remove are idempotent', async () => {
  for (const [line, state] of [
    ['POST /v1/cluster/nodes/d/drain', 'draining'],
    ['POST /v1/cluster/nodes/d/drain', 'draining'],
    ['DELETE /v1/cluster/nodes/d/drain', 'up'],
    ['DELETE /v1/cluster/nodes/d/drain', 'up'],
    ['DELETE /v1/cluster/nodes/d', 'removing'],
    ['DELETE /v1/cluster/nodes/d', 'removing']
  ] as const) {
    expect(await resultOf(line), line).toMatchObject({ id: 'd', state, leads: 1, replicas: 1 })
  }
})

test('impossible changes return unknown_node or too_few_nodes', async () => {
  expect(await resultOf('POST /v1/cluster/nodes/x/drain')).toEqual([404, 'unknown_node'])
  expect(await resultOf('DELETE /v1/cluster/nodes/x')).toEqual([404, 'unknown_node'])
  expect(await resultOf('DELETE /v1/cluster/nodes/')).toEqual([404, 'unknown_node'])
  await resultOf('DELETE /v1/cluster/nodes/a')
  expect(await resultOf('DELETE /v1/cluster/nodes/b')).toEqual([409, 'too_few_nodes'])
  expect(await resultOf('POST /v1/cluster/nodes/b/drain')).toEqual([409, 'too_few_nodes'])
})

test('a cluster change with an unknown outcome is retryable', async () => {
  backend.forcedFailure = failure('unknown_outcome', 'no answer', 'unknown')
  const { status, text } = await send('POST /v1/cluster/nodes/a/drain')
  expect([status, JSON.parse(text).error]).toEqual([
    504,
    { code: 'unknown_outcome', message: 'no answer', outcome: 'unknown', retryable: true }
  ])
})
