import { afterEach, beforeEach, expect, test } from 'vitest'
import type { HttpDoor } from '../../../../src/http/server.ts'
import type { ClusterView } from '../../../../src/protocol/cluster-map.ts'
import { failure } from '../../../../src/protocol/errors.ts'
import { clusterMap, NOTHING_KNOWN, nodeRecord } from '../../state/cluster-maps.ts'
import { type Answer, ask, codeOf, messageOf, type Question } from '../ask.ts'
import type { TableCalls } from '../table-calls.ts'
import { openTableDoor } from '../table-door.ts'

// Steering a cluster over HTTP: what is true afterwards is told, what cannot be is refused, and to
// ask again does no harm. Every answer is held against /openapi.json by `ask`.

let door: HttpDoor
let calls: TableCalls

beforeEach(async () => {
  const opened = await openTableDoor()
  door = opened.door
  calls = opened.calls
  const nodes = ['a', 'b', 'c', 'd'].map((id) => nodeRecord(id))
  const map = clusterMap(nodes, [
    ['a', 'b', 'c'],
    ['a', 'b', 'c'],
    ['d', 'b', 'c']
  ])
  calls.shown = { map, leaders: ['a', 'a', 'd'], ...NOTHING_KNOWN }
})
afterEach(() => door.stop(0))

const say = (line: string, question?: Question): Promise<Answer> => ask(door.url, line, question)

async function told(line: string, body?: object): Promise<unknown> {
  const answer = await say(line, body === undefined ? {} : { body: JSON.stringify(body) })
  return answer.status === 200 ? JSON.parse(answer.text) : [answer.status, codeOf(answer)]
}

test('goal: settings change together, and all of them are told', async () => {
  const changed = await told('PATCH /v1/cluster', { replicas: 2, movesMax: 4 })
  expect(changed).toMatchObject({ epoch: 2, settings: { replicas: 2, movesMax: 4, partitions: 2 } })
  expect(await told('PATCH /v1/cluster', { replicas: 2 })).toEqual(changed)
  expect(await told('GET /v1/cluster')).toMatchObject(changed as object)
  expect(calls.learnt.map(({ epoch }) => epoch)).toEqual([2, 2])
})

test('goal: an upgrade raises the version once, and is shown while it is possible', async () => {
  const versions = new Map(['a', 'b', 'c', 'd'].map((id) => [id, 2]))
  const shown = calls.shown as ClusterView
  calls.shown = { ...shown, versions: new Map([...versions, ['d', 1]]) }
  expect(await told('GET /v1/cluster')).not.toHaveProperty('upgradeTo')
  calls.shown = { ...shown, versions }
  const before = await told('GET /v1/cluster')
  expect(before).toMatchObject({ upgradeTo: 2, settings: { clusterVersion: 1 } })
  expect(before).toMatchObject({ nodes: [{ version: 2 }, {}, {}, {}] })
  const upgraded = await told('POST /v1/cluster/upgrade')
  expect(upgraded).toMatchObject({ epoch: 2, settings: { clusterVersion: 2 } })
  expect(await told('POST /v1/cluster/upgrade')).toEqual(upgraded)
  expect(await told('GET /v1/cluster')).not.toHaveProperty('upgradeTo')
})

test('goal: a bad setting changes none, and the answer says what may be', async () => {
  for (const [body, message] of [
    [{ movesMax: 4, replicas: 0 }, /^replicas must be a whole number from 1 to 9$/],
    [{}, /^the body has no field$/],
    [{ partitions: 8 }, /^unknown field "partitions" in the body$/],
    [{ replicas: '5' }, /^replicas must be a whole number/]
  ] as [object, RegExp][]) {
    const answer = await say('PATCH /v1/cluster', { body: JSON.stringify(body) })
    expect([answer.status, messageOf(answer)]).toEqual([400, expect.stringMatching(message)])
  }
  expect(calls.operations).toEqual([])
})

test('goal: a node is drained, let back and removed; each may be asked for again', async () => {
  for (const [line, state] of [
    ['POST /v1/cluster/nodes/d/drain', 'draining'],
    ['POST /v1/cluster/nodes/d/drain', 'draining'],
    ['DELETE /v1/cluster/nodes/d/drain', 'up'],
    ['DELETE /v1/cluster/nodes/d/drain', 'up'],
    ['DELETE /v1/cluster/nodes/d', 'removing'],
    ['DELETE /v1/cluster/nodes/d', 'removing']
  ] as const) {
    expect(await told(line), line).toMatchObject({ id: 'd', state, leads: 1, replicas: 1 })
  }
})

test('goal: what a cluster cannot do is refused, with a code for each reason', async () => {
  expect(await told('POST /v1/cluster/nodes/x/drain')).toEqual([404, 'unknown_node'])
  expect(await told('DELETE /v1/cluster/nodes/x')).toEqual([404, 'unknown_node'])
  expect(await told('DELETE /v1/cluster/nodes/')).toEqual([404, 'unknown_node'])
  await told('DELETE /v1/cluster/nodes/a')
  expect(await told('DELETE /v1/cluster/nodes/b')).toEqual([409, 'too_few_nodes'])
  expect(await told('POST /v1/cluster/nodes/b/drain')).toEqual([409, 'too_few_nodes'])
})

test('goal: who does not know what became of it may ask again', async () => {
  calls.failing = failure('unknown_outcome', 'no answer', 'unknown')
  const { status, text } = await say('POST /v1/cluster/nodes/a/drain')
  expect([status, JSON.parse(text).error]).toEqual([
    504,
    { code: 'unknown_outcome', message: 'no answer', outcome: 'unknown', retryable: true }
  ])
})
