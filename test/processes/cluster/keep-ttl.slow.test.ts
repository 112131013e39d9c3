import { expect, test } from 'vitest'
import { type RequestParts, sendRequest } from '../../support/http/http-client.ts'
import { runCommand } from '../../support/processes/command.ts'
import { NodeSandbox } from '../../support/processes/harness.ts'

const TTL_MS = 600_000

async function start(sandbox: NodeSandbox) {
  const { urls, seeds } = await sandbox.cluster({ nodes: 1, partitions: 4 }).start()
  const send = (line: string, parts?: RequestParts) =>
    sendRequest(new URL(urls[0] ?? ''), line, parts)
  const put = (body: string, headers = {}) => send('PUT /v1/kv/k?keepTtl=true', { body, headers })
  const run = (words: string[], input = '') =>
    runCommand([...words, '--seed', seeds.join(), '--timeout', '60s'], { stdin: input })
  return { send, put, run }
}

test('puts over HTTP and from the command line keep a TTL', async () => {
  await using sandbox = new NodeSandbox()
  const { send, put, run } = await start(sandbox)
  await send(`PUT /v1/kv/k?ttl=${TTL_MS}`, { body: 'first' })
  let leftMs = TTL_MS
  const expectKept = async (value: string): Promise<void> => {
    const { text, headers } = await send('GET /v1/kv/k')
    const expiresIn = Number(headers['keymesh-expires-in'])
    expect(text).toBe(value)
    expect(expiresIn).toBeLessThanOrEqual(leftMs)
    leftMs = expiresIn
  }

  await put('plain')
  await expectKept('plain')
  await put('once', { 'idempotency-key': 'put' })
  await expectKept('once')
  const plain = (key: string, name: string) =>
    send(`PUT /v1/kv/${key}`, { body: 'once', headers: { 'idempotency-key': name } })
  await plain('other', 'plain')
  const reused = [await plain('k', 'put'), await put('once', { 'idempotency-key': 'plain' })]
  expect(reused.map(({ status }) => status)).toEqual([422, 422])

  const body = JSON.stringify({ ops: [{ put: 'k', value: 'txn', keepTtl: true }, { get: 'k' }] })
  const transact = () => send('POST /v1/txn', { body, headers: { 'idempotency-key': 'txn' } })
  const { text } = await transact()
  expect(JSON.parse(text).results[1]).toMatchObject({ value: 'txn', expiresIn: expect.any(Number) })
  expect((await transact()).text).toBe(text)
  await expectKept('txn')

  await run(['put', 'k', 'flag', '--keep-ttl'])
  await expectKept('flag')
  await run(['txn'], 'put k line keep-ttl')
  await expectKept('line')

  await send('DELETE /v1/kv/k')
  const refused = [
    await put('plain'),
    await put('once', { 'idempotency-key': 'missing' }),
    await send('POST /v1/txn', { body })
  ]
  for (const { status, text } of refused)
    expect([status, text]).toEqual([404, expect.stringContaining('not_found')])
  expect((await put('old', { 'if-match': '"1"' })).status).toBe(412)
  expect((await run(['put', 'k', 'flag', '--keep-ttl'])).code).toBe(1)
  expect((await run(['txn'], 'put k line keep-ttl')).code).toBe(1)
  expect((await send('GET /v1/kv/k')).status).toBe(404)

  const both = await run(['put', 'k', 'both', '--keep-ttl', '--ttl', '1s'])
  expect([both.code, both.stderr]).toEqual([2, expect.stringContaining('cannot be combined')])
})
