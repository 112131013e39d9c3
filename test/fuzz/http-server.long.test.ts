import { mkdtempSync, rmSync } from 'node:fs'
import { connect } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import * as fc from 'fast-check'
import { afterAll, beforeAll, expect, test } from 'vitest'
import type { Logger } from '../../src/base/platform/logger.ts'
import { concatBytes, utf8 } from '../../src/base/protocol/bytes.ts'
import { API } from '../../src/interfaces/http/api/table.ts'
import { createNode, type Node } from '../../src/node/index.ts'
import { scaled } from '../scale.ts'
import { type HttpResponse, sendRequest } from '../support/http/http-client.ts'
import { rawRequest } from '../support/http/raw-http.ts'
import { byteCorruption } from './corruption.ts'
import { fuzz, isReplay } from './fuzz.ts'
import { type FuzzedRequest, fuzzedRequest } from './http-requests.ts'

// Sends almost valid requests and corrupted bytes to the HTTP server of an in-process node.
// Responses must match /openapi.json and never have status 500, and the node must keep serving.

/** Lock requests and streams can block indefinitely, so the test disconnects after this time. */
const HANG_UP_MS = 40
/** A watch or a lock wait survives a half-close, so a raw socket is destroyed after this time. */
const DESTROY_MS = 200

const directory = mkdtempSync(join(tmpdir(), 'keymesh-fuzz-'))
const faults: string[] = []
const logger: Logger = {
  log: (level, event, fields) => {
    if (level === 'error' || level === 'fatal') faults.push(`${event} ${JSON.stringify(fields)}`)
  }
}
let node: Node
let url: URL

beforeAll(async () => {
  node = await createNode({
    data: directory,
    listen: ['/ip4/127.0.0.1/tcp/0'],
    http: '127.0.0.1:0',
    bootstrap: true,
    partitions: 4,
    logger
  })
  await node.ready
  url = node.http as URL
})

afterAll(async () => {
  await node.stop()
  rmSync(directory, { recursive: true })
})

let rounds = 0

async function expectServing(): Promise<void> {
  // Use a new key: on a slow machine, the last case of one test can overlap the next test.
  const key = `probe-${++rounds}`
  await node.kv.put(key, key)
  expect(JSON.parse((await sendRequest(url, `GET /v1/kv/${key}`)).text)).toBe(key)
  expect(faults).toEqual([])
}

/** Values from the latest responses, substituted for `$session` etc. in later requests. */
const placeholders = new Map<string, string>()

function updatePlaceholders({ headers, text }: HttpResponse): void {
  const { 'keymesh-session': session } = headers
  if (session !== undefined) placeholders.set('$session', session)
  const [, transaction] = /"id":"([^"]+)"/.exec(text) ?? []
  if (transaction !== undefined) placeholders.set('$transaction', transaction)
  const [, cursor] = /"cursor":"([^"]+)"/.exec(text) ?? []
  if (cursor !== undefined) placeholders.set('$cursor', cursor)
}

const fillPlaceholders = (text: string): string =>
  text.replaceAll(/(?:\$|%24)([a-z]+)/g, (all, name) => placeholders.get(`$${name}`) ?? all)

/** Sends the request and returns its status, or 0 if the test disconnected first. */
async function statusOf({ call, method, path, headers, body }: FuzzedRequest): Promise<number> {
  // A fuzzed method can turn a request to any lock endpoint into an acquire.
  const isAcquire = method === API.lock.method && API[call].path === API.lock.path
  const isStream = call === 'watch' || call === 'live' || call === 'changes'
  const signal = isAcquire || isStream ? AbortSignal.timeout(HANG_UP_MS) : undefined
  const filled = Object.entries(headers).map(([name, text]) => [name, fillPlaceholders(text)])
  const parts = { headers: Object.fromEntries(filled), body, ...(signal && { signal }) }
  try {
    const response = await sendRequest(url, `${method} ${fillPlaceholders(path)}`, parts)
    updatePlaceholders(response)
    return response.status
  } catch (error) {
    if (signal?.aborted && error instanceof Error && error.name === 'AbortError') return 0
    throw error
  }
}

test('every response of the file calls matches the OpenAPI document', async () => {
  const text = { headers: { 'content-type': 'text/plain' }, body: 'hello' }
  const { headers } = await sendRequest(url, 'PUT /v1/files/docs/a', text)
  const requests = [
    ['GET /v1/files/docs/a', {}, 200],
    ['GET /v1/files/docs/', {}, 200],
    ['GET /v1/files/docs/a', { range: 'bytes=1-2' }, 206],
    ['GET /v1/files/docs/a', { 'if-none-match': `${headers.etag}` }, 304],
    ['GET /v1/files/docs/a', { 'if-match': '"other"' }, 412],
    ['GET /v1/files/docs/a', { range: 'bytes=9-' }, 416],
    ['DELETE /v1/files/docs/a', {}, 200],
    ['GET /v1/files/docs/a', {}, 404]
  ] as const
  for (const [line, headers, status] of requests)
    expect((await sendRequest(url, line, { headers })).status).toBe(status)
})

test('almost valid requests cause no internal error', async () => {
  const counts = new Map<number, number>()
  await fuzz(
    scaled(10, 150),
    fc.property(fc.array(fuzzedRequest, { minLength: 1, maxLength: 20 }), async (requests) => {
      const statuses = await Promise.all(requests.map(statusOf))
      for (const status of statuses) counts.set(status, (counts.get(status) ?? 0) + 1)
      expect(statuses).not.toContain(500)
      await expectServing()
    })
  )
  // Enough requests must succeed, or the generator would exercise only the validation.
  const all = [...counts.values()].reduce((sum, count) => sum + count, 0)
  if (!isReplay) expect(counts.get(200)).toBeGreaterThan(all / 10)
})

/** Writes `bytes`, disconnects when the socket is idle, and returns everything received. */
async function sendRaw(bytes: Uint8Array): Promise<string> {
  const socket = connect(Number(url.port), url.hostname)
  const chunks: Buffer[] = []
  socket.on('data', (chunk: Buffer) => chunks.push(chunk))
  // The server may reset the connection if it rejects a request that is still being written.
  socket.on('error', () => {})
  socket.setTimeout(HANG_UP_MS, () => socket.end())
  socket.write(bytes)
  const timer = setTimeout(() => socket.destroy(), DESTROY_MS)
  await new Promise((resolve) => socket.once('close', resolve))
  clearTimeout(timer)
  return Buffer.concat(chunks).toString('latin1')
}

test('corrupted request bytes cause no internal error', async () => {
  const requestBytes = fuzzedRequest.map(({ method, path, headers, body }) => {
    const head = Object.entries(headers).map(([name, value]) => `${name}: ${value}\r\n`)
    return utf8(rawRequest(`${method} ${path}`, head.join(''), String(body)))
  })
  const several = fc.array(requestBytes, { minLength: 1, maxLength: 4 }).map(concatBytes)
  const changes = fc.array(byteCorruption, { maxLength: 3 })
  const corrupted = fc.tuple(several, changes).map(([bytes, all]) => {
    return all.reduce((before, change) => change(before), bytes)
  })
  await fuzz(
    scaled(10, 150),
    fc.property(fc.array(corrupted, { minLength: 1, maxLength: 10 }), async (requests) => {
      const responses = await Promise.all(requests.map(sendRaw))
      for (const text of responses) expect(text).not.toContain('HTTP/1.1 500')
      await expectServing()
    })
  )
})
