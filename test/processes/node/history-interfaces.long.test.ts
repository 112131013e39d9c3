import { createInterface } from 'node:readline'
import { Readable } from 'node:stream'
import { Compile } from 'typebox/schema'
import { beforeEach, expect, onTestFinished, test } from 'vitest'
import type { KeyHistory } from '../../../src/base/protocol/inspection/api.ts'
import { KEY_HISTORY } from '../../../src/base/protocol/inspection/browsing.ts'
import { runCommand, spawnCommand } from '../../support/processes/command.ts'
import { roleOf } from '../../support/server/users.ts'
import { securedNode, userToken, visitorToken } from './secured-node.ts'

// The history over HTTP and on the command line.

const { node, http, change, seedsFor } = await securedNode()
const [ADA, ROOT] = [userToken('ada'), userToken('root')]
const MIB = 1024 * 1024
const time = expect.any(Number)

async function call<T>(line: string, body?: unknown): Promise<T> {
  const patient = `${line}${line.includes('?') ? '&' : '?'}timeout=60000`
  const response = await http(ROOT, patient, JSON.stringify(body))
  expect(response.slice(0, 300)).toMatch(/^200 /)
  return JSON.parse(response.slice(4))
}

const write = (...ops: object[]) => call('POST /v1/txn', { ops })
const setHistory = (historyMs: number) => call('PATCH /v1/cluster', { historyMs })

beforeEach(async () => {
  await setHistory(3_600_000)
  // A feed starts once all partitions record.
  await now()
})

function request(path: string, headers: Record<string, string>): Promise<Response> {
  return fetch(new URL(`/v1/${path}&timeout=60000`, node.urls.http), {
    headers: { authorization: `Bearer ${ADA}`, ...headers }
  })
}

/** Reads nothing until `next` is called, which skips `progress` unless that is the first event. */
async function follow(path: string, headers: Record<string, string> = {}) {
  const response = await request(path, headers)
  expect(response.status).toBe(200)
  const input = Readable.fromWeb(response.body as ReadableStream)
  onTestFinished(() => void input.destroy())
  let lines: AsyncIterator<string> | undefined
  async function next() {
    const isFirst = lines === undefined
    lines ??= createInterface({ input })[Symbol.asyncIterator]()
    const fields: Record<string, string> = {}
    for (let line = await lines.next(); line.value; line = await lines.next()) {
      const at = line.value.indexOf(': ')
      fields[line.value.slice(0, at)] = line.value.slice(at + 2)
    }
    const { event: type, id = '', data = '' } = fields
    if (type === 'progress' && !isFirst) return await next()
    return { type, id, data: JSON.parse(data) }
  }
  return next
}

const now = async (): Promise<string> => (await (await follow('changes?prefix=ada/idle'))()).id

test('the feed sends a transaction as one event, and resumes after its id', async () => {
  const keys = [...'abcdefgh'].map((name) => `ada/feed/${name}`)
  const next = await follow('changes?prefix=ada/feed/')
  const start = await next()
  expect(start).toMatchObject({ type: 'progress', data: { time, waitingFor: [] } })
  await write(...[...keys, 'bob/k'].map((put) => ({ put, value: { base64: '/w==' } })))
  const { id, data } = await next()
  expect(data.events.map(({ key }: { key: string }) => key).sort()).toEqual(keys)
  await write({ delete: keys[0] })
  const resumed = await follow(`changes?prefix=ada/feed/&since=${start.id}`, {
    'last-event-id': id
  })
  await resumed()
  const revision = expect.any(Number)
  const previous = { value: { base64: '/w==' }, revision }
  const events = [{ type: 'delete', key: keys[0], revision, time, previous }]
  expect((await resumed()).data).toEqual({ time, events })
})

test('the feed can begin with the current keys', async () => {
  await write({ put: 'ada/initial', value: 'one' })
  const key = Buffer.from('ada/initial').toString('base64url')
  const next = await follow(`changes?prefix=${key}&encoding=base64url&initial=true&from=`)
  expect([await next(), await next(), await next()]).toMatchObject([
    { type: 'reset', id: '' },
    { type: 'changes', id: '', data: { events: [{ key, value: 'one' }] } },
    { type: 'synced', id: expect.stringMatching(/^m1-/) }
  ])
})

test('a put in the feed has its expiry time and attributes', async () => {
  const next = await follow('changes?prefix=ada/counter')
  await next()
  await write({ increment: 'ada/counter', ttl: 3_600_000 })
  const { data } = await next()
  const expiresAt = expect.closeTo(data.time + 3_600_000, -4)
  expect(data.events).toMatchObject([{ counter: true, expiresAt }])
})

test('a watch begins at a time, and reconnects to the same URL', async () => {
  const live = await follow('watch?key=ada/mode')
  await live()
  await write({ put: 'ada/mode', value: 'old' })
  await write({ put: 'ada/mode', value: 'new' })
  const { data } = await live()
  expect((await live()).data).not.toHaveProperty('previous')
  const path = `watch?key=ada/mode&previous=true&since=${new Date(data.time).toISOString()}`
  const past = await follow(path)
  await past()
  const first = await past()
  expect(first.data).toEqual(data)
  const resumed = await follow(path, { 'last-event-id': first.id })
  await resumed()
  expect((await resumed()).data).toMatchObject({ value: 'new', previous: { value: 'old' } })
})

test.each(['watch', 'changes'])('/v1/%s refuses a start that it cannot serve', async (route) => {
  const get = (query: string) => http(ADA, `GET /v1/${route}?prefix=ada/&timeout=60000&${query}`)
  expect(await get('since=10d')).toMatch(/^410 .*too old.* from .* to /)
  expect(await get('since=2200-01-01T00:00Z')).toMatch(/^400 .*future.* from .* to /)
  expect(await get('since=12:30')).toMatch(/^400 .*ambiguous.* from .* to /)
  for (const query of ['since=', 'since=now&initial=true', 'since=now&from=a', 'from=a', 'from='])
    expect(await get(query), query).toMatch(/^400 /)
})

test('the history of a key is listed in pages', async () => {
  await write({ increment: 'ada/paged' })
  await write({ put: 'ada/paged', value: '' })
  await write({ delete: 'ada/paged' })
  const first = await call<KeyHistory>('GET /v1/history/ada/paged?limit=2')
  const counter = { value: '1', valueType: 'counter' }
  expect(first.versions).toMatchObject([{ type: 'delete', time }, { value: '', time }, counter])
  const last = await call<KeyHistory>(`GET /v1/history/ada/paged?before=${first.next}`)
  expect(last).toEqual({ versions: [{ ...first.versions[2], time }], oldest: time })
  expect(Compile(KEY_HISTORY).Check(first)).toBe(true)
})

test('feeds and searches wait for an exhausted output budget, and return it', async () => {
  const from = await now()
  const value = 'x'.repeat(MIB)
  await write(...[...'abcd'].map((name) => ({ put: `ada/wait/${name}`, value })))
  const { output } = node.server
  const other = output.open({ kind: 'http', progress: () => undefined, close: () => {} })
  onTestFinished(output.reserve(other, output.bytesMax).release)
  const { waits } = output
  const { versions } = await call<KeyHistory>('GET /v1/history/ada/wait/a')
  expect(versions.map((version) => version.value === value)).toEqual([true])
  expect(output.waits).toBe(waits + 1)
  const read = async (): Promise<number> => {
    const next = await follow(`changes?prefix=ada/wait/&from=${from}`)
    await next()
    return (await next()).data.events.length
  }
  expect(await Promise.all([read(), read(), read()])).toEqual([4, 4, 4])
  expect(output.waits).toBeGreaterThanOrEqual(waits + 4)
  await expect.poll(() => output.usedBytes).toBe(output.bytesMax)
})

test('a slow reader holds little, and a huge commit needs previous=false', async () => {
  const keys = Array.from({ length: 70 }, (_, i) => `ada/large/${i}`)
  const slow = await follow('changes?prefix=ada/large/')
  for (const put of keys) await write({ put, value: 'x'.repeat(MIB) })
  await expect.poll(() => node.server.output.usedBytes).toBeGreaterThan(MIB)
  expect(node.server.output.usedBytes).toBeLessThan(10 * MIB)
  await write(...keys.map((key) => ({ delete: key })))
  let last = await slow()
  for (const key of keys) {
    last = await slow()
    expect(last.data.events[0].key).toBe(key)
  }
  expect((await slow()).data.error?.code).toBe('too_large')
  const next = await follow(`changes?prefix=ada/large/&previous=false&from=${last.id}`)
  await next()
  expect((await next()).data.events).toHaveLength(keys.length)
})

const environment = () => ({
  KEYMESH_SEED: String(seedsFor('libp2p')[0]),
  KEYMESH_TOKEN: ADA,
  KEYMESH_TIMEOUT: '60s'
})

/** Returns the first line that is no `progress`. */
async function firstLine(command: string): Promise<string> {
  const child = spawnCommand(command.split(' '), { environment: environment() })
  onTestFinished(() => void child.kill())
  for await (const line of createInterface({ input: child.stdout as Readable }))
    if (!line.includes('"progress"')) return line
  throw new Error(`keymesh ${command} has ended: ${await child.stderr?.toArray()}`)
}

test('the commands print what HTTP sends, and escape control characters', async () => {
  await write({ put: 'ada/cli/a', value: 'one\ttwo' })
  const next = await follow('changes?prefix=ada/cli/')
  const { id: from } = await next()
  await write({ delete: 'ada/cli/a' }, { put: 'ada/cli/b', value: 'x'.repeat(100_000) })
  const { id: cursor, data } = await next()
  const batch = await firstLine(`changes --prefix ada/cli/ --from ${from} --json`)
  expect(JSON.parse(batch)).toEqual({ type: 'changes', ...data, cursor })
  expect(await firstLine(`watch ada/cli/a --since ${from}`)).toBe(
    `${new Date(data.time).toISOString()}\tdelete\tada/cli/a\twas "one\\ttwo"`
  )
  const args = ['changes', 'ada/cli/a', '--since', '10d']
  expect(await runCommand(args, { environment: environment() })).toMatchObject({
    code: 1,
    stderr: expect.stringMatching(/too old.* from .* to /)
  })
})

test('a feed with an end stops there, over HTTP and on the command line', async () => {
  const from = await now()
  await write({ put: 'ada/until/in', value: '1' })
  const until = await now()
  await write({ put: 'ada/until/after', value: '2' })
  const path = `changes?prefix=ada/until/&since=${from}&until=${until}`
  const text = await (await request(path, {})).text()
  expect(text.match(/ada\/until\/\w+/g)).toEqual(['ada/until/in'])
  expect(text.endsWith(`event: end\nid: end\ndata: {"cursor":"${until}"}\n\n`)).toBe(true)
  expect((await request(path, { 'last-event-id': 'end' })).status).toBe(204)
  for (const query of ['until=now', `from=${from}&until=now&initial=true`, 'since=now&until=x'])
    expect((await request(`changes?prefix=ada/&${query}`, {})).status, query).toBe(400)

  const run = (flags: string) =>
    runCommand(`changes --prefix ada/until/ ${flags}`.split(' '), { environment: environment() })
  const { code, stdout } = await run(`--from ${until} --until now`)
  expect([code, String(stdout).match(/ada\/until\/\w+/g)]).toEqual([0, ['ada/until/after']])
  expect(await run('--until now')).toMatchObject({
    code: 2,
    stderr: expect.stringContaining('needs --since')
  })
})

async function expectRefused(token: string, status: number, text: string): Promise<void> {
  for (const path of ['changes?key=ada/k', 'watch?key=ada/k&since=now', 'history/ada/k?limit=1']) {
    const response = await request(path, { authorization: `Bearer ${token}` })
    expect(response.status, path).toBe(status)
    expect(await response.text(), path).toContain(text)
  }
}

test("the past needs today's permission", async () => {
  const visitor = await visitorToken()
  expect(await http(visitor, 'GET /v1/history/ada/eve/k')).toMatch(/^200 /)
  await expectRefused(visitor, 403, 'forbidden')
  const next = await follow('changes?prefix=ada/')
  await next()
  await change({ type: 'role set', role: roleOf('ada', {}) })
  expect(await next()).toMatchObject({ type: 'error', data: { error: { code: 'forbidden' } } })
  await expectRefused(ADA, 403, 'forbidden')
})

test('without history, a feed ends and every call says how to turn it on', async () => {
  const next = await follow('changes?prefix=ada/')
  await next()
  await setHistory(0)
  expect((await next()).type).toBe('error')
  await expectRefused(ADA, 400, 'cluster set history')
})
