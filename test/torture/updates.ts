import { setTimeout as pause } from 'node:timers/promises'
import { asked, flagsOf } from '../../cluster/asked.ts'
import { Refused } from '../../cluster/refused.ts'
import { perform } from '../../cluster/stage.ts'
import { type Run, runCommand } from '../processes/command.ts'
import { READY_MS_MAX, Stage } from '../processes/harness.ts'
import { type ReleasedBuild, releasedBuild } from '../processes/released.ts'
import { type Build, ClientLoad, RollingTrio } from '../processes/rolling.ts'

// `npm run torture:updates` updates three released nodes one by one under load from a released
// client, rolls them back, and finally upgrades the cluster. No call may fail.

const HELP = `npm run torture:updates -- [options]
  --rounds 2     number of updates with a rollback before the final update
  --calls 500    number of calls between two restarts
  --help
Exit code 1 means that a call failed or an acknowledged write was lost.`

interface Options {
  readonly rounds: number
  readonly calls: number
}

const CURRENT = new URL('../../dist/client/index.js', import.meta.url).href
const PARTITIONS = 16

const options = asked(parseOptions, HELP)
if (options !== undefined) await perform(() => onStage((stage) => run(stage, options)))

function parseOptions(args: readonly string[]): Options | undefined {
  const flags = {
    rounds: { type: 'string', default: '2' },
    calls: { type: 'string', default: '500' },
    help: { type: 'boolean', default: false }
  } as const
  const { help, ...values } = flagsOf(args, flags, HELP)
  if (help) return undefined
  const [rounds, calls] = [Number(values.rounds), Number(values.calls)]
  if (!(Number.isInteger(rounds) && rounds >= 0))
    throw new Refused(`--rounds must be a non-negative integer; got ${values.rounds}`)
  if (!(Number.isInteger(calls) && calls > 0))
    throw new Refused(`--calls must be a positive integer; got ${values.calls}`)
  return { rounds, calls }
}

async function onStage(play: (stage: Stage) => Promise<number>): Promise<number> {
  const stage = new Stage()
  try {
    return await play(stage)
  } finally {
    await stage[Symbol.asyncDispose]()
  }
}

async function run(stage: Stage, { rounds, calls }: Options): Promise<number> {
  const released = releasedBuild()
  if (released === undefined) return 1
  const trio = await new RollingTrio(stage, released.program).form(PARTITIONS)
  const load = await ClientLoad.start(released.module('client/index.js'), await trio.seeds())
  const began = performance.now()
  const say = (what: string): void => {
    const seconds = ((performance.now() - began) / 1_000).toFixed(1)
    console.log(
      `${seconds.padStart(7)} s  ${what}: ${load.calls} calls, ${load.failures.length} failed`
    )
  }
  const replaceAll = async (build: Build): Promise<void> => {
    for (const i of [0, 1, 2]) {
      await load.more(calls)
      await trio.replace(i, build)
      say(`node ${i + 1} runs the ${build} build`)
    }
  }
  for (let round = 0; round < rounds; round++) {
    await replaceAll('current')
    await replaceAll('released')
  }
  await replaceAll('current')
  const wrong = await upgrade(trio)
  say('the cluster is upgraded')
  await load.more(calls)
  wrong.push(...(await refusals(trio, released)))
  await load.more(calls)
  await load.stop()
  const seeds = await trio.seeds()
  for (const client of [released.module('client/index.js'), CURRENT]) {
    wrong.push(...(await load.lost(client, seeds)))
  }
  wrong.push(...load.failures.map(String))
  console.log(wrong.length === 0 ? 'no call failed and no write was lost' : wrong.join('\n'))
  console.log(`slowest call: ${load.slowestMs.toFixed(0)} ms`)
  return wrong.length === 0 ? 0 : 1
}

/** Upgrades twice to check idempotence, and returns any problems. */
async function upgrade(trio: RollingTrio): Promise<string[]> {
  const seed = (await trio.seeds()).flatMap((address) => ['--seed', address])
  const wrong: string[] = []
  for (const expected of ['the cluster is at version 2', 'the cluster is already at version 2']) {
    const { code, stdout, stderr }: Run = await runCommand([
      'cluster',
      'upgrade',
      '--timeout',
      '60s',
      ...seed
    ])
    const said = stdout.toString().trim()
    if (code !== 0 || said !== expected) wrong.push(`cluster upgrade: ${code} ${said} ${stderr}`)
  }
  return wrong
}

/** Checks that the upgraded cluster rejects a node of the released build with a reason. */
async function refusals(trio: RollingTrio, released: ReleasedBuild): Promise<string[]> {
  const [seed = ''] = await trio.seeds()
  const late = trio.join('late', 'released', seed)
  const end = performance.now() + READY_MS_MAX
  const reason = 'the refused node runs version 1, and the cluster runs version 2'
  while (!late.log.includes(reason) && performance.now() < end) await pause(50)
  const isTold = late.log.includes(reason)
  late.kill('SIGKILL')
  await late.ended()
  return isTold ? [] : [`a node of ${released.program} was not refused:\n${late.log}`]
}
