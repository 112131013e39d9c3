import { writeFileSync } from 'node:fs'
import { connect } from 'node:net'
import { join } from 'node:path'
import { buffer } from 'node:stream/consumers'
import { startServer, untilReady, versionOf } from '../../../../bench/rig/server.ts'
import { parseCommandLine, parseFlags, UserError } from '../../../../cluster/arguments.ts'
import { runInSandbox, type Sandbox } from '../../../../cluster/sandbox.ts'
import type { Argv } from '../../../../src/client/redis/reply.ts'
import { encodeReply } from '../../../../src/interfaces/redis/server/reply-encoder.ts'
import {
  digest,
  engineTranscript,
  parseResp,
  RECORDED_COMMANDS,
  RECORDING,
  type Resp,
  transcriptLine
} from './transcript.ts'
import { generateCommands, WORKLOADS } from './workloads.ts'

const HELP = `node test/compatibility/redis/comparison/run.ts
  [--program redis-server] [--seeds 3] [--record]
Sends random commands to Redis 7.2 and to the engine, and compares replies and keyspace events.
  --record    store digests of Redis's replies for the first seed; npm test checks them`

const FLAGS = {
  program: { type: 'string', default: 'redis-server' },
  seeds: { type: 'string', default: '3' },
  record: { type: 'boolean', default: false },
  help: { type: 'boolean', default: false }
} as const

const SHOWN_DIFFERENCES = 3
const SHOWN_LENGTH = 300

type Options = ReturnType<typeof parseFlags<typeof FLAGS>>

function parseOptions(args: readonly string[]): Options | undefined {
  const options = parseFlags(args, FLAGS, HELP)
  if (!/^[1-9]\d*$/.test(options.seeds)) {
    throw new UserError(`--seeds must be a positive integer; got ${options.seeds}`)
  }
  return options.help ? undefined : options
}

async function send(path: string, commands: readonly Argv[]): Promise<Resp[]> {
  const socket = connect(path)
  socket.write([...commands, ['quit']].map((argv) => encodeReply(argv, false)).join(''), 'latin1')
  return parseResp((await buffer(socket)).toString('latin1'))
}

async function redisTranscript(
  path: string,
  commands: readonly Argv[],
  isResp3: boolean
): Promise<string[]> {
  await send(path, [['flushall']])
  const setup = isResp3
    ? [
        ['hello', '3'],
        ['psubscribe', '__keyevent*']
      ]
    : []
  // Inside MULTI, blocking commands do not wait.
  const values = await send(path, [
    ...setup,
    ...commands.flatMap((argv) => [['multi'], argv, ['exec']])
  ])
  let at = setup.length
  return commands.map((argv) => {
    const [, queued = '', executed] = values.slice(at, at + 3)
    const events: string[] = []
    for (at += 3; values[at]?.[0] === '>'; at++) {
      const [, , , channel, key] = values[at] as string[]
      events.push(`${channel?.replace(/.*@(\d+)__:/, '$1 ')} ${key?.slice(1)}`)
    }
    return transcriptLine(argv, queued === '+QUEUED' ? (executed?.[1] ?? '') : queued, events)
  })
}

/** Prints the first differences, and returns their total number. */
function report(title: string, commands: readonly Argv[], redis: string[], ours: string[]): number {
  const differing = [...commands.keys()].filter((index) => redis[index] !== ours[index])
  for (const index of differing.slice(0, SHOWN_DIFFERENCES)) {
    const lines = [
      `${title}, command ${index}: ${JSON.stringify(commands[index])}`,
      `  Redis   ${redis[index]}`,
      `  KeyMesh ${ours[index]}`
    ]
    for (const line of lines) console.log(line.slice(0, SHOWN_LENGTH))
  }
  return differing.length
}

async function main(sandbox: Sandbox, { program, seeds, record }: Options): Promise<number> {
  const version = versionOf(program, ['--version'])
  if (version === undefined) throw new UserError(`${program} is not installed; pass --program`)
  const path = join(sandbox.directory, 'redis.sock')
  const args = ['--port', '0', '--unixsocket', path, '--dir', sandbox.directory, '--save', '']
  const server = startServer(sandbox, 'redis', [
    program,
    ...args,
    '--notify-keyspace-events',
    'EAn'
  ])
  await untilReady([server], () => send(path, []))
  const digests: Record<string, string> = { version }
  let [total, failed] = [0, 0]
  for (const workload of WORKLOADS) {
    for (let seed = 1; seed <= Number(seeds); seed++) {
      const commands = generateCommands(workload, seed, RECORDED_COMMANDS)
      for (const protocol of [2, 3]) {
        const title = `${workload} in RESP${protocol}`
        const expected = await redisTranscript(path, commands, protocol === 3)
        const actual = engineTranscript(commands, protocol === 3)
        digests[title] ??= digest(expected)
        failed += report(`${title}, seed ${seed}`, commands, expected, actual)
        total += commands.length
      }
    }
  }
  if (record) writeFileSync(RECORDING, `${JSON.stringify(digests, null, 2)}\n`)
  console.log(`Redis ${version}: ${total - failed} passed, ${failed} failed`)
  return failed === 0 ? 0 : 1
}

const options = parseCommandLine(parseOptions, HELP)
if (options !== undefined) await runInSandbox((sandbox) => main(sandbox, options))
