import type { KeyMesh, ScanOptions } from 'keymesh'
import { runInSandbox, type Sandbox } from '../../cluster/sandbox.ts'
import { seededRandom } from '../../src/base/platform/random.ts'
import { cpuMicros } from '../rig/cpu.ts'
import { digits, whole } from '../rig/figures.ts'
import { NODES_FLAG, readNumberFlags, secondsFlag } from '../rig/flags.ts'
import { fillKeys, openClient, startKeyMesh } from '../rig/keymesh.ts'
import { markdown } from '../rig/markdown.ts'
import { repeatFor } from '../rig/repeat.ts'

// `npm run bench -- scan:short`: scans of 20 keys from a random start, on local nodes.

const KEYS = 4_000
const LIMIT = 20
const CALLERS = 16
const SHARDS = Array.from({ length: 8 }, (_, i) => `{shard${i}}`)

const flags = readNumberFlags('scan:short', { seconds: secondsFlag(5), nodes: NODES_FLAG })
const nameOf = (i: number): string => String(i).padStart(8, '0')
const below = (prefix: string, start: string) => ({ prefix, start: prefix + start })

type Query = (start: string) => Omit<ScanOptions, 'keysOnly'>

const QUERIES: Readonly<Record<string, Query>> = {
  'one `{tag}`': (start) => below('{tag}', start),
  '64 partitions': (start) => below('all/', start),
  '64 partitions, `session`': (start) => ({ ...below('all/', start), consistency: 'session' }),
  '64 partitions, `eventual`': (start) => ({ ...below('all/', start), consistency: 'eventual' }),
  '8 `prefixes`': (start) => ({ prefixes: SHARDS, start })
}

async function run(sandbox: Sandbox): Promise<number> {
  const { seeds, nodes } = await startKeyMesh(sandbox, flags.nodes, 64)
  const kv = await openClient(seeds)
  const keys = Array.from({ length: KEYS }, (_, i) =>
    ['{tag}', 'all/', SHARDS[i % SHARDS.length]].map((prefix) => prefix + nameOf(i))
  )
  await fillKeys(kv, keys.flat(), new Uint8Array(100))
  const cpuMs = (): number =>
    [process, ...nodes].reduce((sum, { pid }) => sum + (cpuMicros(pid) ?? Number.NaN), 0) / 1_000
  const rows: string[][] = []
  for (const [name, query] of Object.entries(QUERIES)) {
    await scanFor(kv, query, flags.seconds / 2)
    const [began, cpuBefore] = [performance.now(), cpuMs()]
    const scans = await scanFor(kv, query, flags.seconds)
    const rate = (1_000 * scans) / (performance.now() - began)
    rows.push([name, whole(rate), digits((cpuMs() - cpuBefore) / scans)])
  }
  console.log(markdown([`${LIMIT} keys from`, 'scans/s', 'CPU ms per scan, all processes'], rows))
  await kv.close()
  return 0
}

function scanFor(kv: KeyMesh<Uint8Array>, query: Query, seconds: number): Promise<number> {
  const random = seededRandom('starts')
  return repeatFor(1_000 * seconds, CALLERS, async () => {
    const options = { ...query(nameOf(random.below(KEYS - LIMIT))), limit: LIMIT, timeout: 30_000 }
    let found = 0
    for await (const _ of kv.scan(options)) found++
    if (found !== LIMIT) throw new Error(`a scan found ${found} keys instead of ${LIMIT}`)
  })
}

await runInSandbox(run, flags.dir)
