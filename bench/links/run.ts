import { randomBytes } from 'node:crypto'
import { setTimeout as wait } from 'node:timers/promises'
import { runInSandbox, type Sandbox } from '../../cluster/sandbox.ts'
import { etcdVersion } from '../rig/etcd.ts'
import { whole } from '../rig/figures.ts'
import { readNumberFlags, secondsFlag } from '../rig/flags.ts'
import { Latencies } from '../rig/latencies.ts'
import { markdown } from '../rig/markdown.ts'
import { repeatFor } from '../rig/repeat.ts'
import { etcdOn, keyMeshOn, type Store } from './stores.ts'

// `npm run bench -- links`: small calls, alone and beside large puts, over long and thin links.

const SMALL = randomBytes(100)
const LARGE = randomBytes(1_000_000)
/** Keeps a caller whose calls fail at once from spinning. */
const PAUSE_MS = 20
/** A new cluster still transfers leaderships, which count as elections. */
const SETTLE_MS = 10_000

const flags = readNumberFlags('links', {
  'round-trip': { default: 600, min: 0, about: 'milliseconds between any two nodes' },
  mbit: { default: 10, about: 'Mbit/s in each direction of each connection' },
  writers: { default: 3, about: 'callers that put values of 1 MB' },
  seconds: secondsFlag(20)
})

async function run(sandbox: Sandbox): Promise<number> {
  const speed = { roundTripMs: flags['round-trip'], mbitPerSecond: flags.mbit }
  const own = await measure(await keyMeshOn(sandbox, speed))
  const columns = new Map([['KeyMesh', own]])
  const version = etcdVersion()
  if (version === undefined) console.error('etcd is left out; install it, or set BENCH_ETCD')
  else columns.set(`etcd ${version}`, await measure(await etcdOn(sandbox, speed)))
  const rows = Object.keys(own).map((name) => [
    name,
    ...[...columns.values()].map((figures) => whole(figures[name] ?? Number.NaN))
  ])
  console.log(markdown([`${speed.roundTripMs} ms, ${flags.mbit} Mbit/s`, ...columns.keys()], rows))
  return own['failed calls'] === 0 ? 0 : 1
}

async function measure(store: Store): Promise<Readonly<Record<string, number>>> {
  let failed = 0
  const load = async (callers: number, call: () => Promise<Response>): Promise<Latencies> => {
    const latencies = new Latencies()
    await repeatFor(1_000 * flags.seconds, callers, async () => {
      const began = performance.now()
      const response = await call()
      await response.arrayBuffer()
      if (response.ok) latencies.record(performance.now() - began)
      else failed++
      await wait(PAUSE_MS)
    })
    return latencies
  }
  const putSmall = () => load(1, () => store.put('small', SMALL))
  const getSmall = () => load(1, () => store.get('small'))
  await wait(SETTLE_MS)
  const electionsBefore = await store.elections()
  const [puts, gets] = [await putSmall(), await getSmall()]
  const [large, putsBeside, getsBeside] = await Promise.all([
    load(flags.writers, () => store.put('large', LARGE)),
    putSmall(),
    getSmall()
  ])
  return {
    'put, median ms': puts.at(0.5),
    'strong get, median ms': gets.at(0.5),
    'completed puts of 1 MB': large.count,
    'put beside them, median ms': putsBeside.at(0.5),
    'strong get beside them, median ms': getsBeside.at(0.5),
    'failed calls': failed,
    elections: (await store.elections()) - electionsBefore
  }
}

await runInSandbox(run, flags.dir)
