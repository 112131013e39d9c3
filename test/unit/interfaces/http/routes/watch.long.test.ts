import { connect } from 'node:net'
import { afterEach, expect, test } from 'vitest'
import { silentLogger } from '../../../../../src/base/platform/logger.ts'
import { utf8, utf8Text } from '../../../../../src/base/protocol/bytes.ts'
import { type Failure, failure } from '../../../../../src/base/protocol/errors.ts'
import type {
  OpenWatch,
  WatchItem
} from '../../../../../src/client/operations/watches/open-watch.ts'
import type { WatchSpec } from '../../../../../src/client/operations/watches/watcher.ts'
import { STARTING_BACKEND } from '../../../../../src/interfaces/backend/backend.ts'
import { type HttpServer, startHttpServer } from '../../../../../src/interfaces/http/server.ts'
import { poll, RawHttp, rawRequest } from '../../../../support/http/raw-http.ts'

let server: HttpServer | undefined
afterEach(async () => {
  await server?.stop(0)
})

class FakeWatch implements OpenWatch {
  readonly items: WatchItem[] = []
  failed: Failure | undefined
  isClosed = false
  readonly request: Omit<WatchSpec, 'preferredNode'>
  readonly #onUpdate: () => void

  constructor(request: Omit<WatchSpec, 'preferredNode'>, onUpdate: () => void) {
    this.request = request
    this.#onUpdate = onUpdate
  }

  start(): void {}

  take(): WatchItem | undefined {
    return this.items.shift()
  }

  get failure(): Failure | undefined {
    return this.items.length > 0 ? undefined : this.failed
  }

  close(): void {
    this.isClosed = true
  }

  emit(...items: WatchItem[]): void {
    this.items.push(...items)
    this.#onUpdate()
  }

  fail(code: 'compacted' | 'unavailable'): void {
    this.failed = failure(code, 'because')
    this.#onUpdate()
  }
}

const watches: FakeWatch[] = []

async function open(setUp: (watch: FakeWatch) => void = () => {}): Promise<string> {
  watches.length = 0
  const address = { host: '127.0.0.1', port: 0 }
  server = await startHttpServer({ address, token: undefined, logger: silentLogger })
  server.serve({
    ...STARTING_BACKEND,
    watch: (request, onUpdate) => {
      const watch = new FakeWatch(request, onUpdate)
      watches.push(watch)
      setUp(watch)
      return watch
    }
  })
  return String(server.url)
}

const progress = (cursor: string): WatchItem => ({ type: 'progress', cursor, staleness: 7 })

const change = (key: string, value: string | undefined, cursor: string): WatchItem => {
  const bytes = value === undefined ? undefined : utf8(value)
  const more = { position: 4, ordinal: 0, revision: 3, expired: value === undefined }
  return { type: 'change', change: { key: utf8(key), value: bytes, ...more }, cursor }
}

async function read(response: Response, until: string): Promise<string> {
  const reader = response.body?.getReader()
  if (reader === undefined) throw new Error('no body')
  let text = ''
  while (!text.includes(until)) {
    const { done, value } = await reader.read()
    if (done) return `${text}(end)`
    text += utf8Text(value)
  }
  reader.releaseLock()
  return text
}

test('each change is sent as an event with its cursor', async () => {
  const url = await open((watch) => watch.items.push(progress('1-a-1-0')))
  const response = await fetch(`${url}v1/watch?prefix=user:`)
  expect(response.status).toBe(200)
  expect(response.headers.get('content-type')).toBe('text/event-stream')
  expect(await read(response, '\n\n')).toBe(
    'event: progress\nid: 1-a-1-0\ndata: {"staleness":7}\n\n'
  )
  const [watch] = watches
  watch?.emit(change('user:1', 'Ada', '1-a-1-4'), change('user:2', undefined, '1-a-1-5'))
  expect(await read(response, 'expired":true}\n\n')).toBe(
    'event: put\nid: 1-a-1-4\ndata: {"key":"user:1","value":"Ada","revision":3}\n\n' +
      'event: delete\nid: 1-a-1-5\ndata: {"key":"user:2","revision":3,"expired":true}\n\n'
  )
  await response.body?.cancel()
  await poll(() => watch?.isClosed).toBe(true)
})

test('HEAD returns the stream headers and starts no watch', async () => {
  const url = await open()
  const response = await fetch(`${url}v1/watch?prefix=user:`, { method: 'HEAD' })
  expect(response.status).toBe(200)
  expect(response.headers.get('content-type')).toBe('text/event-stream')
  expect(response.headers.has('content-length')).toBe(false)
  expect(await response.text()).toBe('')
  expect(watches).toEqual([])
})

test('a transient failure returns 200 and only delays the first event', async () => {
  const url = await open()
  const pending = fetch(`${url}v1/watch?prefix=&from=1-a-1-7`)
  await poll(() => watches.length).toBe(1)
  watches[0]?.fail('unavailable')
  const response = await pending
  expect(response.status).toBe(200)
  await poll(() => watches.length).toBe(2)
  const [first, second] = watches
  expect([first?.isClosed, second?.request.from]).toEqual([true, '1-a-1-7'])
  second?.emit(progress('1-a-1-9'))
  expect(await read(response, 'data: {"staleness":7}\n\n')).toMatch(
    /^: waiting.*\n\nevent: progress/
  )
  await response.body?.cancel()
  await poll(() => second?.isClosed).toBe(true)
})

test('a starting, stopping or overloaded node still returns 200', async () => {
  const url = await open()
  server?.serve(STARTING_BACKEND)
  const starting = await fetch(`${url}v1/watch?prefix=`)
  expect([starting.status, await read(starting, '\n\n')]).toEqual([
    200,
    ': waiting for the cluster\n\n'
  ])
  const stopped = server?.stop(10_000)
  expect(await read(starting, '(end)')).toBe('(end)')
  await stopped
  const other = await open((watch) => watch.items.push(progress('1-a-1-0')))
  // Batches stay below the listen backlog; a dropped SYN would cost a second.
  for (let batch = 0; batch < 12; batch++) {
    const clients = Array.from({ length: 100 }, () => new RawHttp(new URL(other)))
    for (const client of clients) client.write(rawRequest('GET /v1/watch?prefix='))
    await poll(() => clients.every(({ statuses }) => statuses[0] === 200)).toBe(true)
  }
  const last = await fetch(`${other}v1/watch?prefix=`)
  expect([last.status, await last.text()]).toEqual([
    200,
    expect.stringContaining('event: error\ndata: {"error":{"code":"overloaded"')
  ])
})

test('a half-closed client receives events until it disconnects', async () => {
  const url = new URL(await open((watch) => watch.items.push(progress('1-a-1-0'))))
  const socket = connect({ port: Number(url.port), host: '127.0.0.1', allowHalfOpen: true })
  let text = ''
  socket.on('data', (chunk: Buffer) => {
    text += chunk.toString()
  })
  socket.end('GET /v1/watch?prefix= HTTP/1.1\r\nhost: localhost\r\n\r\n')
  await poll(() => text).toContain('1-a-1-0')
  await poll(() => text).toContain('\n:\n\n')
  watches[0]?.emit(change('a', 'Ada', '1-a-1-4'))
  await poll(() => text).toContain('"value":"Ada"')
  expect(watches[0]?.isClosed).toBe(false)
  socket.destroy()
  await poll(() => watches[0]?.isClosed).toBe(true)
})

test('Last-Event-ID takes precedence over from', async () => {
  const url = await open((watch) => watch.items.push(progress('1-a-1-0')))
  const headers = { 'last-event-id': '1-a-1-9' }
  for (const init of [{}, { headers }]) {
    const response = await fetch(`${url}v1/watch?key=a&from=1-a-1-7`, init)
    await response.body?.cancel()
  }
  expect(watches.map(({ request }) => request.from)).toEqual(['1-a-1-7', '1-a-1-9'])
})

test('a failure is an error response at first, and an error event later', async () => {
  const url = await open()
  const pending = fetch(`${url}v1/watch?prefix=`)
  await poll(() => watches.length).toBe(1)
  watches[0]?.fail('compacted')
  const response = await pending
  expect(response.status).toBe(410)
  expect(await response.json()).toMatchObject({ error: { code: 'compacted', retryable: false } })
  const later = fetch(`${url}v1/watch?prefix=`)
  await poll(() => watches.length).toBe(2)
  watches[1]?.emit(progress('1-a-1-0'))
  const stream = await later
  watches[1]?.fail('compacted')
  const text = await read(stream, '(end)')
  expect(text).toContain('event: error\ndata: {"error":{"code":"compacted"')
  expect(text.endsWith('(end)')).toBe(true)
  expect(watches.every(({ isClosed }) => isClosed)).toBe(true)
})

test('a stopping server ends its streams immediately', async () => {
  const url = await open((watch) => watch.items.push(progress('1-a-1-0')))
  const response = await fetch(`${url}v1/watch?prefix=`)
  await read(response, '\n\n')
  const ended = server?.stop(10_000)
  expect(await read(response, '(end)')).toBe('(end)')
  await ended
  expect(watches[0]?.isClosed).toBe(true)
})

test('no events are consumed while the client does not read', async () => {
  const url = await open((watch) => watch.items.push(progress('1-a-1-0')))
  const response = await fetch(`${url}v1/watch?prefix=`)
  const [watch] = watches
  const value = 'x'.repeat(64 * 1024)
  watch?.items.push(...Array(2_000).fill(change('a', value, '1-a-1-4')))
  watch?.emit()
  await poll(() => watch?.items.length).toBeGreaterThan(0)
  const left = watch?.items.length ?? 0
  watch?.emit()
  expect(watch?.items.length).toBe(left)
  await response.body?.cancel()
  await poll(() => watch?.isClosed).toBe(true)
})

test.each(['', '?key=a&prefix=b', '?prefix=a&from=%20', '?key=', '?start=a'])(
  'GET /v1/watch%s is rejected',
  async (query) => {
    const url = await open()
    const response = await fetch(`${url}v1/watch${query}`)
    expect(response.status).toBe(400)
    expect(watches).toEqual([])
  }
)
