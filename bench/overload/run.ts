import type { CallOptions, KeyMesh } from 'keymesh'
import { HttpConnection } from '../../cluster/http-connection.ts'
import { runInSandbox, type Sandbox } from '../../cluster/sandbox.ts'
import { filled, keysOf } from '../load/job.ts'
import { digits, whole } from '../rig/figures.ts'
import { NODES_FLAG, PARTITIONS_FLAG, readNumberFlags, secondsFlag } from '../rig/flags.ts'
import { openClient, startKeyMesh } from '../rig/keymesh.ts'
import { machineLine, machineOf } from '../rig/machine.ts'
import { markdown } from '../rig/markdown.ts'
import { type Load, measurePeak, offer } from './open-loop.ts'

// `npm run bench -- overload`: what gets through if callers want more than the cluster can serve.

const flags = readNumberFlags('overload', {
  nodes: NODES_FLAG,
  partitions: PARTITIONS_FLAG,
  seconds: secondsFlag(4),
  'ramp-seconds': { default: 3, about: 'overload before each measurement' },
  'warm-seconds': { default: 4, about: 'warm-up of each load' },
  burst: { default: 100_000, about: 'puts made at once; of transactions, three tenths of that' },
  connections: { default: 4_000, about: 'HTTP connections' }
})

const CALLERS = 512
const MULTIPLES = [2, 5, 10]
const VALUE = filled(100)
const KEYS = keysOf(500_000)
let nextKey = 0

const drawKey = (): string => KEYS[nextKey++ % KEYS.length] as string
const ok = (): string => 'ok'
const codeOf = (error: { readonly code: string }): string => error.code

await runInSandbox(run, flags.dir)

async function run(sandbox: Sandbox): Promise<number> {
  const machine = await machineOf(sandbox.directory)
  const cluster = await startKeyMesh(sandbox, flags.nodes, flags.partitions)
  const kv = await openClient(cluster.seeds)
  const bursts = [
    await burst('put', puts(kv), flags.burst),
    await burst('callback', callbacks(kv), Math.ceil(0.3 * flags.burst))
  ]
  console.log(markdown(['burst', 'calls', 'successes/s', 'failures'], bursts))
  const rows = [
    ...(await overload('put', puts(kv, { timeout: 1_000 }), MULTIPLES)),
    ...(await overload('callback', callbacks(kv, { timeout: 2_000 }), MULTIPLES))
  ]
  await kv.close()
  const connections = await openConnections(cluster.urls)
  rows.push(...(await overload('http', httpPuts([...connections]), [5])))
  for (const connection of connections) connection.close()
  const head = ['load', 'multiple', 'reached', 'peak/s', 'successes/s', 'of the peak', 'failures']
  console.log(`\n${markdown(head, rows)}\n\n${machineLine(machine)}.`)
  return 0
}

function puts(kv: KeyMesh<Uint8Array>, options?: CallOptions): Load {
  return () => kv.put(drawKey(), VALUE, options).then(ok, codeOf)
}

function callbacks(kv: KeyMesh<Uint8Array>, options?: CallOptions): Load {
  return () => {
    const key = drawKey()
    const updated = kv.transaction(async (tx) => tx.put(key, (await tx.get(key)) ?? VALUE), options)
    return updated.then(ok, codeOf)
  }
}

/** A busy node accepts connections slowly, so each has had a response before the load begins. */
async function openConnections(urls: readonly string[]): Promise<HttpConnection[]> {
  const connections: HttpConnection[] = []
  for (let i = 0; i < flags.connections; i++) {
    const connection = new HttpConnection(urls[i % urls.length] as string)
    await connection.request('GET', '/livez')
    connections.push(connection)
  }
  return connections
}

function httpPuts(idle: HttpConnection[]): Load {
  const body = Buffer.from(VALUE).toString()
  const put = async (connection: HttpConnection): Promise<string> => {
    const response = await connection.request('PUT', `/v1/kv/${drawKey()}?timeout=1000`, body)
    idle.push(connection)
    return response.status === 200 ? 'ok' : (/"code":"(\w+)"/.exec(response.body)?.[1] ?? 'closed')
  }
  return () => {
    const connection = idle.pop()
    return connection && put(connection)
  }
}

async function burst(name: string, load: Load, count: number): Promise<string[]> {
  const startedAt = performance.now()
  const codes: Record<string, number> = {}
  for (const code of await Promise.all(
    Array.from({ length: count }, async () => (await load()) ?? 'dropped')
  ))
    codes[code] = (codes[code] ?? 0) + 1
  const perSecond = ((codes.ok ?? 0) * 1_000) / (performance.now() - startedAt)
  return [name, whole(count), whole(perSecond), failuresOf(codes)]
}

/** The peak is measured right before each overload, because the machine's speed drifts. */
async function overload(name: string, load: Load, multiples: readonly number[]) {
  const times = { rampMs: 1_000 * flags['ramp-seconds'], measuredMs: 1_000 * flags.seconds }
  const rows: string[][] = []
  for (const multiple of multiples) {
    const rampMs = 1_000 * flags['warm-seconds'] * (rows.length === 0 ? 1 : 1 / 4)
    const peak = await measurePeak(load, CALLERS, { ...times, rampMs })
    const { offeredPerSecond, okPerSecond, codes } = await offer(load, multiple * peak, times)
    const share = `${Math.round((100 * okPerSecond) / peak)} %`
    const rates = [digits(offeredPerSecond / peak), whole(peak), whole(okPerSecond)]
    rows.push([name, String(multiple), ...rates, share, failuresOf(codes)])
  }
  return rows
}

function failuresOf({ ok: _, ...failures }: Readonly<Record<string, number>>): string {
  const parts = Object.entries(failures).map(([code, count]) => `${whole(count)} ${code}`)
  return parts.join(', ') || 'none'
}
