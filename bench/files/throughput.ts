import assert from 'node:assert/strict'
import { once } from 'node:events'
import { type IncomingMessage, request } from 'node:http'
import { pipeline } from 'node:stream/promises'
import { setTimeout as delay } from 'node:timers/promises'
import type { KeyMesh } from 'keymesh'
import type { Sandbox } from '../../cluster/sandbox.ts'
import type { Files } from '../../src/layers/files/api.ts'
import { digits } from '../rig/figures.ts'
import { CURRENT_BUILD, openClient, startKeyMesh } from '../rig/keymesh.ts'
import { Latencies } from '../rig/latencies.ts'
import { markdown } from '../rig/markdown.ts'
import { repeatFor } from '../rig/repeat.ts'
import { MB, randomContent } from './content.ts'

const LARGE_BYTES = 10 * MB
const SMALL_BYTES = 1_000
const PUT_INTERVAL_MS = 10

interface Load {
  readonly name: string
  readonly size: number
  readonly callers: number
  readonly step: () => Promise<unknown>
}

/** Measures transfers, and the latency of another client's small puts beside them. */
export async function measureThroughput(sandbox: Sandbox, ms: number): Promise<string> {
  const { seeds, urls } = await startKeyMesh(sandbox, 3, 64)
  const [kv, bystander] = await Promise.all([openClient(seeds), openClient(seeds)])
  const { openFiles }: typeof import('../../src/layers/files/index.ts') = await import(
    new URL('../layers/files/index.js', CURRENT_BUILD.client).href
  )
  const files = await openFiles(kv)
  const idle = { name: 'none', size: 0, callers: 1, step: () => delay(ms) }
  const loads = [
    idle,
    ...writeAndRead(libraryAccess(files), '1 kB files, 16 callers', SMALL_BYTES, 16),
    ...writeAndRead(libraryAccess(files), '10 MB files', LARGE_BYTES, 1),
    ...writeAndRead(httpAccess(`${urls[0]}/v1/files/`), '10 MB files over HTTP', LARGE_BYTES, 1)
  ]
  // The first run only warms the processes up.
  await measure(loads[1] as Load, bystander, ms)
  const rows: string[][] = []
  for (const load of loads) rows.push(await measure(load, bystander, ms))
  await Promise.all([kv.close(), bystander.close()])
  return markdown(['load', 'files/s', 'MB/s', 'small put p50 ms', 'small put p99 ms'], rows)
}

interface Access {
  write(path: string, content: Iterable<Buffer>): Promise<unknown>
  read(path: string): Promise<AsyncIterable<Buffer> | undefined>
}

const libraryAccess = (files: Files): Access => ({
  write: (path, content) => files.write(path, content),
  read: async (path) => (await files.open(path))?.stream()
})

function httpAccess(base: string): Access {
  const send = async (method: string, path: string, body: Iterable<Buffer>) => {
    const sent = request(base + path, { method })
    const [[response]] = await Promise.all([once(sent, 'response'), pipeline(body, sent)])
    assert.equal(response.statusCode, 200)
    return response as IncomingMessage
  }
  return {
    write: async (path, content) => (await send('PUT', path, content)).resume(),
    read: (path) => send('GET', path, [])
  }
}

function writeAndRead(access: Access, name: string, size: number, callers: number): Load[] {
  let [written, read] = [0, 0]
  const readNext = async (): Promise<void> => {
    let received = 0
    for await (const piece of (await access.read(`${name}/${read++ % written}`)) ?? []) {
      received += piece.length
    }
    assert.equal(received, size)
  }
  const writeNext = () => access.write(`${name}/${written++}`, randomContent(size))
  return [
    { name: `write ${name}`, size, callers, step: writeNext },
    { name: `read ${name}`, size, callers, step: readNext }
  ]
}

async function measure(load: Load, bystander: KeyMesh<Uint8Array>, ms: number): Promise<string[]> {
  const startedAt = performance.now()
  const latencies = new Latencies()
  const puts: Promise<void>[] = []
  // Latency counts from the planned start, so that a pause shows in full.
  let dueAt = startedAt
  const timer = setInterval(() => {
    for (; dueAt <= performance.now(); dueAt += PUT_INTERVAL_MS) {
      const plannedAt = dueAt
      const put = bystander.put(`small/${puts.length}`, new Uint8Array(100), { timeout: 60_000 })
      puts.push(put.then(() => latencies.record(performance.now() - plannedAt)))
    }
  }, 1)
  // A timer may fire a millisecond early.
  const count = await repeatFor(ms - 1, load.callers, load.step).finally(() => clearInterval(timer))
  const rate = count / ((performance.now() - startedAt) / 1_000)
  await Promise.all(puts)
  const speed = load.size === 0 ? ['0', '0'] : [rate, (rate * load.size) / MB].map(digits)
  return [load.name, ...speed, digits(latencies.at(0.5)), digits(latencies.at(0.99))]
}
