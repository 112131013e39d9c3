import type { KeyMesh, ScanOptions } from 'keymesh'
import { runInSandbox, type Sandbox } from '../../cluster/sandbox.ts'
import { cpuMicros } from '../rig/cpu.ts'
import { digits, whole } from '../rig/figures.ts'
import { readNumberFlags, secondsFlag } from '../rig/flags.ts'
import { openClient, startRestartable } from '../rig/keymesh.ts'
import { markdown } from '../rig/markdown.ts'
import { repeatFor } from '../rig/repeat.ts'

// `npm run bench -- scan:deleted`: one caller's scans near deleted keys, on one local node.

const BATCH_KEYS = 500
const BACKLOG = 5_000
const LIMIT = 10
const VALUE = new Uint8Array(8)

const flags = readNumberFlags('scan:deleted', {
  keys: { default: 100_000, about: 'keys to delete' },
  seconds: secondsFlag(3)
})

type Client = KeyMesh<Uint8Array>

const jobKeys = (from: number, count: number): string[] =>
  Array.from({ length: count }, (_, i) => `{t}m/${String(from + i).padStart(9, '0')}`)

async function putJobs(kv: Client, from: number, count: number): Promise<void> {
  for (let at = 0; at < count; at += BATCH_KEYS) {
    const keys = jobKeys(from + at, Math.min(BATCH_KEYS, count - at))
    await kv.batch(keys.map((put) => ({ put, value: VALUE })))
  }
}

async function expectKeys(
  kv: Client,
  options: Omit<ScanOptions, 'keysOnly'>,
  expected: readonly string[]
): Promise<void> {
  const found: string[] = []
  for await (const { key } of kv.scan({ ...options, timeout: 60_000 })) found.push(key)
  if (String(found) !== String(expected)) throw new Error(`found [${found}], not [${expected}]`)
}

async function run(sandbox: Sandbox): Promise<number> {
  const cluster = await startRestartable(sandbox, 'deleted', { nodes: 1, partitions: 64 })
  const kv = await openClient(cluster.seeds)
  const cpuMs = (): number => (cpuMicros(cluster.pids[0] as number) ?? Number.NaN) / 1_000
  const rows: string[][] = []
  const measure = async (name: string, call: () => Promise<void>): Promise<void> => {
    const [began, cpuBefore] = [performance.now(), cpuMs()]
    const calls = await repeatFor(1_000 * flags.seconds, 1, call)
    const rate = (1_000 * calls) / (performance.now() - began)
    rows.push([name, whole(rate), digits((cpuMs() - cpuBefore) / calls)])
  }
  let prefixes = 0
  const scanEmpty = (letter: string, reverse = false): Promise<void> =>
    expectKeys(kv, { prefix: `{t}${letter}/${prefixes++}/`, limit: LIMIT, reverse }, [])
  const ends = ['{t}a', '{t}z']
  for (const key of ends) await kv.put(key, VALUE)
  await putJobs(kv, 0, flags.keys)
  await measure('empty prefixes, nothing deleted', () => scanEmpty('b'))
  await kv.clear({ prefix: '{t}m/' })
  await measure('empty prefixes before the deleted keys', () => scanEmpty('b'))
  await measure('empty prefixes after them, in reverse', () => scanEmpty('n', true))
  await measure('two keys with them in between', () => expectKeys(kv, { prefix: '{t}' }, ends))
  let head = flags.keys
  await putJobs(kv, head, BACKLOG)
  await measure(`a queue: scan, delete and append ${LIMIT} keys`, async () => {
    const keys = jobKeys(head, LIMIT)
    await expectKeys(kv, { prefix: '{t}m/', limit: LIMIT }, keys)
    const puts = jobKeys(head + BACKLOG, LIMIT).map((put) => ({ put, value: VALUE }))
    await kv.batch([...keys.map((key) => ({ delete: key })), ...puts])
    head += LIMIT
  })
  await cluster.kill(0)
  await cluster.restart(0)
  await kv.get('{t}a', { timeout: 60_000 })
  await measure('empty prefixes after a restart', () => scanEmpty('b'))
  console.log(
    markdown([`${whole(flags.keys)} deleted keys`, 'calls/s', "node's CPU ms per call"], rows)
  )
  await kv.close()
  return 0
}

await runInSandbox(run, flags.dir)
