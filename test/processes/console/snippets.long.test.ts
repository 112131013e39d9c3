import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import { afterAll, assert, expect, test } from 'vitest'
import { connect, text } from '../../../src/client/index.ts'
import {
  type Inputs,
  type OpenApi,
  operationsOf,
  requestOf
} from '../../../src/interfaces/console/query/operations.ts'
import { curlOf, typeScriptOf } from '../../../src/interfaces/console/query/snippets.ts'
import { NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'

// Runs the code that the Query page offers against a node. These tests need no browser.

const sandbox = new NodeSandbox()
afterAll(() => sandbox[Symbol.asyncDispose]())
const node = sandbox.start('node', ['--bootstrap', '--partitions', '1'])
const url = await node.ready(READY_MS_MAX)
const target = { url, hasToken: false, seed: await node.listening() }
const operations = operationsOf((await (await fetch(`${url}/openapi.json`)).json()) as OpenApi)
const kv = await connect({ seeds: target.seed, codec: text, timeout: READY_MS_MAX })
afterAll(() => kv.close())

function callOf(id: string, inputs: Inputs) {
  const operation = operations.find(({ operationId }) => operationId === id)
  assert(operation !== undefined)
  return { request: requestOf(operation, inputs), code: typeScriptOf(operation, inputs, target) }
}

/** Runs a snippet with the open client, and returns what it has printed. */
async function run(code: string): Promise<unknown[]> {
  const printed: unknown[] = []
  const print = (item: unknown) => printed.push(item)
  const body = code.replace(/^(import |const kv |await kv\.close).*/gm, '')
  const program = new Function('kv', 'console', 'process', `return (async () => {${body}})()`)
  await program(kv, { log: print }, { stdout: { write: print } }).catch(print)
  return printed
}

async function stateOf(key: string) {
  const response = await fetch(`${url}/v1/kv/${key}`)
  const hours = Math.round(Number(response.headers.get('keymesh-expires-in')) / 3_600_000)
  const { held } = await kv.lockStatus(key)
  return { value: response.ok && (await response.text()), hours, held }
}

let keys = 0

test.for<[id: string, inputs: Inputs, usesLibrary: boolean]>([
  ['put', { body: '"$x\' \n', ttl: '7200000' }, true],
  ['put', { body: 'new', keepTtl: 'true' }, true],
  ['put', { body: 'new', 'if-match': '0' }, true],
  ['put', { body: 'new', 'if-none-match': '*' }, false],
  ['delete', { 'if-match': '0' }, true],
  ['delete', {}, true],
  ['increment', { body: '{"by":-5,"min":0}' }, true],
  ['increment', { body: '{"max":3}' }, true],
  ['increment', { body: '{"by":2,"ttl":7200000}', 'if-match': '0' }, true],
  ['increment', { body: '{"by":2,"mni":0}' }, false],
  ['increment', { body: '' }, false],
  ['touch', { body: '{"ttl":7200000}' }, true],
  ['touch', { body: '{"ttl":null}' }, false],
  ['touch', { body: '{"ttl":7200000,"by":1}' }, false],
  ['txn', { body: '{"ops":[{"increment":"KEY","by":-5,"min":0,"ttl":7200000}]}' }, true],
  ['txn', { body: '{"if":[{"key":"KEY","exists":true}],"ops":[{"delete":"KEY"}]}' }, true],
  ['txn', { body: '{"if":[{"key":"KEY","value":"3"}],"ops":[{"delete":"KEY"}]}' }, false],
  ['lock', { body: '{"ttl":60000}' }, false]
])('%s %j has the same effect in each language', async ([id, inputs, usesLibrary]) => {
  for (const exists of [true, false]) {
    const states: unknown[] = []
    for (const language of ['Send', 'curl', 'TypeScript']) {
      const key = `key${keys++}`
      if (exists) await kv.put(key, '3', { ttl: 3_600_000 })
      const { request, code } = callOf(id, {
        ...inputs,
        key,
        body: inputs.body?.replaceAll('KEY', key)
      })
      expect(code.includes('kv.')).toBe(usesLibrary)
      if (language === 'TypeScript') await run(code)
      else if (language === 'curl')
        await promisify(execFile)('bash', ['-c', curlOf(request, target)])
      else
        await (await fetch(url + request.target, { ...request, body: request.body ?? null })).text()
      states.push(await stateOf(key))
    }
    expect(states).toEqual([states[0], states[0], states[0]])
  }
})

test('reads return what Send returns', async () => {
  await Promise.all(Array.from({ length: 101 }, (_, i) => kv.put(`row/${100 + i}`, `${i}`)))
  expect(await run(callOf('get', { key: 'row/107' }).code)).toEqual(['7'])
  for (const inputs of [{ prefix: 'row/' }, { end: 'row/150', reverse: 'true', limit: '3' }]) {
    const { request, code } = callOf('scan', inputs)
    const page = (await (await fetch(url + request.target)).json()) as {
      entries: { key: string }[]
    }
    expect(await run(code)).toMatchObject(page.entries.map(({ key }) => ({ key })))
  }
})

test.each(['watch', 'changes'])('%s follows all keys unless one is given', (id) => {
  expect(callOf(id, {}).code).toContain(`kv.${id}({ prefix: "" })`)
  expect(callOf(id, { key: 'a' }).code).toContain(`kv.${id}({ key: "a" })`)
})
