import { parseChoices, parseCommandLine, parseFlags } from '../../cluster/arguments.ts'
import { runInSandbox, type Sandbox } from '../../cluster/sandbox.ts'
import {
  logProgress,
  measureCalls,
  measureRounds,
  type Sample,
  type Target
} from '../compare/measure.ts'
import { FLAGS, FLAGS_HELP, type Options, optionsOf } from '../compare/options.ts'
import { conditions, writeJson } from '../compare/report.ts'
import type { Outcome } from '../load/job.ts'
import { whole } from '../rig/figures.ts'
import { Generator } from '../rig/generator.ts'
import { machineOf } from '../rig/machine.ts'
import { markdown } from '../rig/markdown.ts'
import { versionOf } from '../rig/server.ts'
import type { Destination, RedisJob, RedisLoad, RedisSettings } from './generator.ts'
import { SYSTEMS, tableOf } from './report.ts'
import {
  type Cluster,
  run,
  type Servers,
  SPREAD_DATABASE,
  startBareServer,
  startCluster,
  startRedis
} from './servers.ts'

// `npm run bench -- redis`: the Redis interface, Redis and the KeyMesh client, alternating in one
// run.

interface RedisOptions extends Options {
  readonly loads: readonly (RedisLoad | 'redis-benchmark')[]
  readonly connections: readonly number[]
}

type System = readonly [
  name: string,
  servers: Servers,
  destination: Destination | (() => Promise<Destination>),
  loads: readonly RedisLoad[]
]

const STRING_LOADS = ['set', 'get'] as const
const LOADS = [...STRING_LOADS, 'incr', 'lpush', 'zadd', 'bullmq'] as const
const CHOICES = [...LOADS, 'redis-benchmark'] as const
/**
 * Each load's share of `--warm-puts`. BullMQ makes only about 100 batches per second, and V8
 * optimizes a function after thousands of calls.
 */
const WARM_SHARES = { set: 0.2, get: 0.2, incr: 0.03, lpush: 0.06, zadd: 0.06, bullmq: 0.35 }
/** Few connections make many batches, which warms the code that runs once per batch too. */
const WARM_CONNECTIONS = 50
/** Redis has no compiler to warm up, so only the generator needs its calls. */
const REDIS_WARM_SHARE = 0.1
/** This keeps a run short, but leaves the nodes only partly warm. */
const QUICK = '--warm-puts 60000 --rounds 1 --seconds 0.5'
const GENERATOR = new URL('./generator.ts', import.meta.url)
const HELP = `npm run bench -- redis [options]
  --loads LIST         any of ${CHOICES.join()} (default: all)
  --full               use the defaults below instead of ${QUICK}
${FLAGS_HELP.replace(/--in-flight.*/, '--in-flight 50,500   connections, calls or jobs')}
Needs redis-server 7.2 or later on the PATH, or Redis or Valkey in BENCH_REDIS.`

const options = parseCommandLine(parseOptions, HELP)
if (options !== undefined)
  await runInSandbox((sandbox) => compare(sandbox, options), options.directory)

function parseOptions(args: readonly string[]): RedisOptions | undefined {
  const more = {
    'in-flight': { type: 'string', default: '50,500' },
    full: { type: 'boolean', default: false },
    loads: { type: 'string', default: CHOICES.join() }
  } as const
  const defaults = args.includes('--full') ? [] : QUICK.split(' ')
  const values = parseFlags([...defaults, ...args], { ...FLAGS, ...more }, HELP)
  if (values.help) return undefined
  const withInFlight = (count: string): Options => optionsOf({ ...values, 'in-flight': count })
  return {
    ...withInFlight(`${WARM_CONNECTIONS}`),
    loads: parseChoices('loads', values.loads, CHOICES),
    connections: values['in-flight'].split(',').map((count) => withInFlight(count).inFlight)
  }
}

async function compare(sandbox: Sandbox, options: RedisOptions): Promise<number> {
  const machine = await machineOf(sandbox.directory)
  const redis = await startRedis(sandbox)
  const cluster = await startCluster(sandbox, options.partitions)
  const bare = await startBareServer(sandbox, options.valueBytes)
  const settings: RedisSettings = { ...options, seeds: cluster.seeds }
  const generator = await Generator.start<RedisJob, Outcome>(sandbox, GENERATOR, settings)
  const targets = await warmTargets(generator, systemsOf(cluster, redis, bare), options)
  const results: Record<number, readonly Sample[]> = {}
  for (const inFlight of options.connections) {
    const samples = await measureRounds(targets, ['put'], { ...options, inFlight })
    results[inFlight] = samples
    console.log(`${tableOf(samples)}\n\n${conditions(machine, { ...options, inFlight })}\n`)
    if (!options.loads.includes('redis-benchmark')) continue
    console.log(`${await standardBenchmark([cluster, redis], { ...options, inFlight })}\n`)
  }
  console.log(
    `${redis.title}. Median (min-max) of ${options.rounds} rounds of ${options.seconds} s.`
  )
  const role = cluster.ports[0] === (await cluster.leaderPort()) ? 'the leader' : 'a follower'
  console.log(`Unless a row says otherwise, BullMQ and pipelined calls went to ${role}.`)
  console.log('CPU is that of all servers + that of the generator.')
  console.log('redis-benchmark sends no WAITAOF, so Redis syncs only one copy for it.')
  writeJson(machine, options, { connections: results })
  return 0
}

function systemsOf(cluster: Cluster, redis: Servers, bare: Servers): readonly System[] {
  const primary = { ports: redis.ports, database: 0, waitsForReplica: true }
  const single = { ports: cluster.ports, database: 0, waitsForReplica: false }
  // Leaderships move for a while after the start, so each measurement looks the leader up.
  const leader = async () => ({ ...single, ports: [await cluster.leaderPort()] })
  const leaderPipelined = async () => ({ ...(await leader()), isPipelined: true })
  const spread = { ...single, database: SPREAD_DATABASE }
  return [
    [SYSTEMS.redis, redis, primary, LOADS],
    [SYSTEMS.redisWithoutWait, redis, { ...primary, waitsForReplica: false }, ['bullmq']],
    [SYSTEMS.bare, bare, { ...single, ports: bare.ports }, ['get']],
    [SYSTEMS.single, cluster, single, LOADS],
    [SYSTEMS.singlePipelined, cluster, { ...single, isPipelined: true }, STRING_LOADS],
    [SYSTEMS.leader, cluster, leader, [...STRING_LOADS, 'bullmq']],
    [SYSTEMS.leaderPipelined, cluster, leaderPipelined, STRING_LOADS],
    [SYSTEMS.singleClient, cluster, { keyPrefix: '{bench}' }, STRING_LOADS],
    [SYSTEMS.spread, cluster, spread, STRING_LOADS],
    [SYSTEMS.spreadPipelined, cluster, { ...spread, isPipelined: true }, STRING_LOADS],
    [SYSTEMS.spreadClient, cluster, { keyPrefix: '' }, STRING_LOADS]
  ]
}

/** The warm-up of `set` writes every key, so it also runs if only `get` was chosen. */
async function warmTargets(
  generator: Generator<RedisJob, Outcome>,
  systems: readonly System[],
  options: RedisOptions
): Promise<Target[]> {
  const targets: Target[] = []
  for (const command of LOADS) {
    const isChosen = options.loads.includes(command)
    if (!isChosen && !(command === 'set' && options.loads.includes('get'))) continue
    for (const [name, { pids }, destination, loads] of systems) {
      if (!loads.includes(command)) continue
      const share = WARM_SHARES[command] * (name.startsWith(SYSTEMS.redis) ? REDIS_WARM_SHARE : 1)
      const calls = Math.max(options.warmPuts * share, command === 'set' ? options.keys : 1)
      const locate = typeof destination === 'function' ? destination : () => destination
      const target: Target = {
        name,
        api: command,
        pids,
        generator: {
          run: async (job) => generator.run({ ...job, command, destination: await locate() })
        }
      }
      logProgress('warm-up', await measureCalls(target, 'put', calls, options))
      if (isChosen) targets.push(target)
    }
  }
  return targets
}

/** Runs `redis-benchmark` against the first port of each system. */
async function standardBenchmark(all: readonly Servers[], options: Options): Promise<string> {
  if (versionOf('redis-benchmark', ['--version']) === undefined)
    return 'redis-benchmark was not found and is left out.'
  const tests = LOADS.filter((load) => load !== 'bullmq')
  const { inFlight, keys, valueBytes, seconds } = options
  const rows: string[][] = []
  for (const { title, ports } of all) {
    const args = ['-p', ports[0], '-c', inFlight, '-r', keys, '-d', valueBytes, '-t', tests]
    args.push('-n', Math.ceil(15_000 * seconds), '--csv')
    const { stdout } = await run('redis-benchmark', args.map(String))
    const rates = tests.map((test) => new RegExp(`^"${test}","([\\d.]+)"`, 'im').exec(stdout)?.[1])
    rows.push([title, ...rates.map((rate) => whole(Number(rate)))])
  }
  return markdown(['`redis-benchmark`, per second', ...tests], rows)
}
