import process from 'node:process'
import { setTimeout as wait } from 'node:timers/promises'
import { Redis } from 'ioredis'
import { runInSandbox, type Sandbox } from '../../../cluster/sandbox.ts'
import { loadHash } from '../../../src/base/protocol/partitioning.ts'
import { KeyLayout, NO_PLACEMENTS } from '../../../src/client/redis/key-layout.ts'
import { HOST } from '../../peers/peer.ts'
import { mainThreadMicros } from '../../rig/cpu.ts'
import { readNumberFlags } from '../../rig/flags.ts'
import { startKeyMesh } from '../../rig/keymesh.ts'
import { atMost, isMet, verdictTable } from '../../rig/verdicts.ts'
import { Client, requestOf } from './client.ts'
import { expand, STEPS } from './commands.ts'
import { type Data, deliveries, fill } from './data.ts'

// `npm run bench -- redis:large`: runs every Redis command on a large database and on large
// collections, while a second client writes to another partition of the same node.

const PARTITIONS = 64
const PAUSE_MS = 20
const OTHER_MS_MAX = 250
const REFUSAL_MS_MAX = 5_000
const NAMES_LIMIT = /maximum|limit|more than \d/

interface Subject {
  readonly client: Client
  readonly other: Client
  readonly pid: number
}

interface Result {
  readonly ms: number
  /** The slowest write of the other client. */
  readonly otherMs: number
  /** The most CPU time that the node's event loop used during one such write. */
  readonly otherCpuMs: number
  readonly error: string | undefined
}

const flags = readNumberFlags('redis:large', {
  size: { default: 1_000_000, min: 100, about: 'keys, and members of each collection' },
  many: { default: 10_000, about: 'keys or members in the arguments of a command' }
})

async function measure({ client, other, pid }: Subject, commands: string[][]): Promise<Result> {
  const requests = commands.map(requestOf)
  let [otherMs, otherCpuMs, isRunning] = [0, 0, true]
  const write = async (): Promise<void> => {
    while (isRunning) {
      const [cpuBefore, sentAt] = [mainThreadMicros(pid), performance.now()]
      await other.require(['INCR', 'counter'])
      otherMs = Math.max(otherMs, performance.now() - sentAt)
      otherCpuMs = Math.max(otherCpuMs, (mainThreadMicros(pid) - cpuBefore) / 1_000)
      await wait(PAUSE_MS)
    }
  }
  const send = async (): Promise<Pick<Result, 'ms' | 'error'>> => {
    const began = performance.now()
    let error: string | undefined
    for (const request of requests) {
      const summary = await client.send(request)
      error ??= summary.error
    }
    isRunning = false
    return { ms: performance.now() - began, error }
  }
  const [result] = await Promise.all([send(), write()])
  return { ...result, otherMs, otherCpuMs }
}

const commandsOf = (step: string, data: Data): string[][] =>
  step === '#deliver'
    ? deliveries(data)
    : step.split(' & ').map((one) => expand(one, data, flags.many))

async function omittedCommands(port: number): Promise<string[]> {
  const redis = new Redis({ host: HOST, port })
  const names = (await redis.call('COMMAND', 'LIST').finally(() => redis.disconnect())) as string[]
  const used = new Set(STEPS.flatMap((step) => step.split(' & ')).map((one) => one.split(' ')[0]))
  return names.filter((name) => !name.includes('|') && !used.has(name.toUpperCase()))
}

async function openOther(port: number): Promise<Client> {
  await loadHash()
  const layout = new KeyLayout(NO_PLACEMENTS, PARTITIONS)
  const database = [1, 3, 4].find((at) => layout.homeGroup(at) !== layout.homeGroup(0))
  const other = await Client.open(port)
  await other.require(['SELECT', `${database}`])
  await other.require(['SET', 'counter', '0'])
  return other
}

async function run(sandbox: Sandbox): Promise<number> {
  process.env.KEYMESH_REDIS = `${HOST}:0`
  const { nodes } = await startKeyMesh(sandbox, 1, PARTITIONS)
  const port = Number(new URL((await nodes[0]?.listening('redis')) ?? '').port)
  const omitted = await omittedCommands(port)
  if (omitted.length > 0) console.log(`not run: ${omitted.join(' ')}`)
  const [client, other] = [await Client.open(port), await openOther(port)]
  const data = await fill(client, flags.size)
  const results: Result[] = []
  console.log('      ms  other ms  node CPU  command')
  for (const step of STEPS) {
    const result = await measure({ client, other, pid: nodes[0]?.pid ?? 0 }, commandsOf(step, data))
    results.push(result)
    const times = [result.ms, result.otherMs, result.otherCpuMs]
      .map((ms) => ms.toFixed(0).padStart(8))
      .join('  ')
    console.log(`${times}  ${step}${result.error === undefined ? '' : `: ${result.error}`}`)
  }
  for (const each of [client, other]) each.close()
  const refused = results.filter(({ error }) => error !== undefined)
  const failed = refused.filter(({ error = '' }) => !NAMES_LIMIT.test(error))
  const otherMs = Math.max(...results.map((result) => result.otherMs))
  const verdicts = [
    atMost('commands that were not run', omitted.length, 0, ''),
    atMost('errors that name no limit', failed.length, 0, ''),
    atMost('slowest refusal', Math.max(0, ...refused.map(({ ms }) => ms)), REFUSAL_MS_MAX, 'ms'),
    atMost('slowest write to another partition', otherMs, OTHER_MS_MAX, 'ms')
  ]
  console.log(verdictTable(verdicts))
  return verdicts.every(isMet) ? 0 : 1
}

await runInSandbox(run, flags.dir)
