import assert from 'node:assert/strict'
import { setTimeout as pause } from 'node:timers/promises'
import { parseCommandLine, parseFlags, UserError } from '../../cluster/arguments.ts'
import type { ProcessCluster } from '../../cluster/process-cluster.ts'
import { runInSandbox } from '../../cluster/sandbox.ts'
import { PROTOCOL_VERSION } from '../../src/base/protocol/links/handshake.ts'
import type * as Client from '../../src/client/index.ts'
import { differences, FoldedFeed, numberAt, stateOf } from '../support/history/folded-feed.ts'
import { ClientLoad } from '../support/processes/client-load.ts'
import { BIN, type Run, runCommand } from '../support/processes/command.ts'
import { NodeSandbox, READY_MS_MAX } from '../support/processes/harness.ts'
import {
  type Build,
  CURRENT_BUILD,
  LATEST_RELEASE,
  releasedBuild
} from '../support/processes/released.ts'
import { OrderLoad } from './order-load.ts'

// This test updates five released nodes one by one under load from a released
// and a current client, rolls them back, and finally upgrades the cluster and turns history on. No
// call may fail.

const HELP = `node test/torture/updates.ts [options]
  --rounds 2     number of updates with a rollback before the final update
  --calls 500    number of calls between two restarts
  --help
Exit code 1 means that a call failed or an acknowledged write was lost.`

interface Options {
  readonly rounds: number
  readonly calls: number
}

const CURRENT = CURRENT_BUILD.module('client/index.js')
const PARTITIONS = 16
/** Three nodes have one log, and thus no two-phase commit. */
const NODES = 5

const options = parseCommandLine(parseOptions, HELP)
if (options !== undefined) await runInSandbox(() => withSandbox((sandbox) => run(sandbox, options)))

function parseOptions(args: readonly string[]): Options | undefined {
  const flags = {
    rounds: { type: 'string', default: '2' },
    calls: { type: 'string', default: '500' },
    help: { type: 'boolean', default: false }
  } as const
  const { help, ...values } = parseFlags(args, flags, HELP)
  if (help) return undefined
  const [rounds, calls] = [Number(values.rounds), Number(values.calls)]
  if (!(Number.isInteger(rounds) && rounds >= 0))
    throw new UserError(`--rounds must be a non-negative integer; got ${values.rounds}`)
  if (!(Number.isInteger(calls) && calls > 0))
    throw new UserError(`--calls must be a positive integer; got ${values.calls}`)
  return { rounds, calls }
}

async function withSandbox(main: (sandbox: NodeSandbox) => Promise<number>): Promise<number> {
  const sandbox = new NodeSandbox()
  try {
    return await main(sandbox)
  } finally {
    await sandbox[Symbol.asyncDispose]()
  }
}

async function run(sandbox: NodeSandbox, { rounds, calls }: Options): Promise<number> {
  const released = releasedBuild(LATEST_RELEASE)
  if (released === undefined) return 1
  const programs = { released: released.program, current: BIN }
  const cluster = await sandbox
    .cluster({ nodes: NODES, partitions: PARTITIONS, program: released.program })
    .start()
  const clients = [released.module('client/index.js'), CURRENT] as const
  const load = await ClientLoad.start(clients[0], cluster.seeds)
  const orders = await OrderLoad.start(clients, cluster.seeds)
  const startedAt = performance.now()
  const log = (message: string): void => {
    const seconds = ((performance.now() - startedAt) / 1_000).toFixed(1)
    const counts = `${orders.count} orders, ${load.calls} calls, ${load.failures.length} failed`
    console.log(`${seconds.padStart(7)} s  ${message}: ${counts}`)
  }
  const replaceAll = async (build: keyof typeof programs): Promise<void> => {
    for (let i = 0; i < NODES; i++) {
      await load.waitForCalls(calls)
      await cluster.update(i, programs[build])
      log(`node ${i + 1} runs the ${build} build`)
    }
  }
  for (let round = 0; round < rounds; round++) {
    await replaceAll('current')
    await replaceAll('released')
  }
  await replaceAll('current')
  const problems = await upgrade(cluster)
  log('the cluster is upgraded')
  await load.waitForCalls(calls)
  problems.push(...(await orders.finish()))
  log('the orders were counted')
  problems.push(...(await checkHistory(cluster, () => load.waitForCalls(calls))))
  log('a snapshot was compared with the feed')
  problems.push(...(await checkRejection(sandbox, cluster.seeds[0] ?? '', released)))
  await load.waitForCalls(calls)
  await load.stop()
  const { seeds } = cluster
  for (const client of clients) problems.push(...(await load.lost(client, seeds)))
  problems.push(...load.failures.map(String))
  console.log(problems.length === 0 ? 'no call failed and no write was lost' : problems.join('\n'))
  console.log(`slowest call: ${load.slowestMs.toFixed(0)} ms`)
  return problems.length === 0 ? 0 : 1
}

/** Upgrades twice to check idempotence, and returns any problems. */
async function upgrade(cluster: ProcessCluster): Promise<string[]> {
  const seed = cluster.seeds.flatMap((address) => ['--seed', address])
  const problems: string[] = []
  for (const state of ['is', 'is already']) {
    const expected = `the cluster ${state} at version ${PROTOCOL_VERSION}`
    const { code, stdout, stderr }: Run = await runCommand([
      'cluster',
      'upgrade',
      '--timeout',
      '60s',
      ...seed
    ])
    const output = stdout.toString().trim()
    if (code !== 0 || output !== expected)
      problems.push(`cluster upgrade: ${code} ${output} ${stderr}`)
  }
  return problems
}

/**
 * Turns history on beside the released client, which sends no stamps. Its transfers must be whole
 * in the feed, and a snapshot must equal the feed although a node has restarted since.
 */
async function checkHistory(
  cluster: ProcessCluster,
  awaitCalls: () => Promise<void>
): Promise<string[]> {
  const { connect, bytes } = (await import(CURRENT)) as typeof Client
  const seeds = cluster.seeds.join()
  const set = await runCommand([
    'cluster',
    'set',
    'history',
    '1h',
    '--timeout',
    '60s',
    '--seed',
    seeds
  ])
  if (set.code !== 0) return [`cluster set history: ${set.code} ${set.stderr}`]
  const kv = await connect({ seeds: cluster.seeds, codec: bytes, timeout: READY_MS_MAX })
  const feed = new FoldedFeed(kv, (state) =>
    assert.equal(numberAt(state, 'from') + numberAt(state, 'to'), 0, 'a transfer is not whole')
  )
  const compare = async (): Promise<string[]> => {
    const transfers = numberAt((await feed.moment()).state, 'to')
    await awaitCalls()
    const { cursor, state } = await feed.moment((later) => numberAt(later, 'to') > transfers)
    await cluster.update(0, BIN)
    const snapshot = await kv.snapshot({ at: cursor })
    const found = differences(await stateOf(snapshot.scan()), state)
    await snapshot.close()
    feed.stop()
    return found.map((difference) => `in a snapshot, ${difference}`)
  }
  const [problems] = await Promise.all([compare(), feed.run()])
  await kv.close()
  return problems
}

/** Checks that the upgraded cluster rejects a node of the released build with a reason. */
async function checkRejection(
  sandbox: NodeSandbox,
  seed: string,
  released: Build
): Promise<string[]> {
  const late = sandbox.start('late', ['--seed', seed], { MEMBER_PROGRAM: released.program })
  const end = performance.now() + READY_MS_MAX
  const reason = `runs version ${LATEST_RELEASE}, and the cluster runs version ${PROTOCOL_VERSION}`
  while (!late.log.includes(reason) && performance.now() < end) await pause(50)
  const isRejected = late.log.includes(reason)
  late.kill('SIGKILL')
  await late.exited()
  return isRejected ? [] : [`a node of ${released.program} was not refused:\n${late.log}`]
}
