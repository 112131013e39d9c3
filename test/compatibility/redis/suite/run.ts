import { spawn, spawnSync } from 'node:child_process'
import { join } from 'node:path'
import process from 'node:process'
import { text } from 'node:stream/consumers'
import {
  parseChoices,
  parseCommandLine,
  parseFlags,
  UserError
} from '../../../../cluster/arguments.ts'
import { NodeProcess } from '../../../../cluster/nodes.ts'
import { freePorts } from '../../../../cluster/ports.ts'
import { manageChild, runInSandbox, type Sandbox } from '../../../../cluster/sandbox.ts'
import {
  combine,
  EXCLUDED_TAGS,
  formatResult,
  parseOutput,
  percentPassed,
  SKIPPED_TESTS,
  type UnitResult
} from './results.ts'
import { copySuite, downloadSource } from './source.ts'

// Runs the test suite of Redis against a node, without the checks of internal encodings. With the
// suite of Redis 7.0.15, the failing tests need:
// - list: SWAPDB; a timeout of 1 ms that lasts longer (2 of 220)
// - zset: scores with 17 digits, as before Redis 7.2 (4 of 308)
// - multi: BUSY, SWAPDB and SHUTDOWN (7 of 35)
// - scripting: a ban on blocking commands, as before Redis 7.2; BUSY; another database; ACL;
//   string.dump; settings; statistics (34 of 186)
// - streams: stream-node-max-entries; a statistic (3 of 111)
// - bitops: a statistic (1 of 45)
// - hyperloglog: the cached count (1 of 16)

const TYPE_UNITS = ['string', 'incr', 'hash', 'list', 'set', 'zset']
const STREAM_UNITS = ['stream', 'stream-cgroups']
const BASIC_UNITS = [...TYPE_UNITS, 'keyspace', 'expire', 'multi', 'scan', 'pubsub']
const UNITS = [
  ...BASIC_UNITS,
  'scripting',
  ...STREAM_UNITS,
  'sort',
  'bitops',
  'bitfield',
  'geo',
  'hyperloglog'
]

const PERCENT_MIN = 95
const READY_MS_MAX = 60_000
const TEST_SECONDS_MAX = 600
const LINE_LENGTH_MAX = 200
const HOST = '127.0.0.1'

const HELP = `node test/compatibility/redis/suite/run.ts
  [--source DIR] [--units NAME,NAME] [--verbose]
Runs Redis's own tests against a new KeyMesh node for each unit. It needs tclsh.
Fails if a unit ends early, or if less than ${PERCENT_MIN} % of the tests pass.
  --source DIR    the source of Redis 7.0 (default: download Debian's source package)
  --units NAMES   default: ${UNITS.join(',')}
  --verbose       print the suite's output, which names each test that is left out`

const FLAGS = {
  source: { type: 'string' },
  units: { type: 'string', default: UNITS.join(',') },
  verbose: { type: 'boolean', default: false },
  help: { type: 'boolean', default: false }
} as const

interface Options {
  readonly source: string | undefined
  readonly units: readonly string[]
  readonly verbose: boolean
}

function parseOptions(args: readonly string[]): Options | undefined {
  const { source, units, verbose, help } = parseFlags(args, FLAGS, HELP)
  return help ? undefined : { source, verbose, units: parseChoices('units', units, UNITS) }
}

async function runUnit(sandbox: Sandbox, unit: string, verbose: boolean): Promise<UnitResult> {
  const [port, suitePort] = await freePorts(2)
  const data = join(sandbox.directory, unit)
  const addresses = ['--listen', `${HOST}:0`, '--http', `${HOST}:0`, '--redis', `${HOST}:${port}`]
  const flags = ['--bootstrap', '--partitions', '8', '--data', data, ...addresses]
  const environment = { KEYMESH_WARM_UP: 'off' }
  const node = sandbox.add(new NodeProcess(flags, `${data}.log`, { environment }))
  await node.ready(READY_MS_MAX)
  const folder = [...TYPE_UNITS, ...STREAM_UNITS].includes(unit) ? 'unit/type' : 'unit'
  const args = [
    ['tests/test_helper.tcl', '--single', `${folder}/${unit}`, '--clients', '1'],
    ['--host', HOST, '--port', `${port}`, '--baseport', `${suitePort}`],
    ['--durable', '--ignore-encoding', '--ignore-digest', '--timeout', `${TEST_SECONDS_MAX}`],
    ['--skiptest', SKIPPED_TESTS.pattern],
    ...Object.keys(EXCLUDED_TAGS).map((tag) => ['--tags', `-${tag}`])
  ].flat()
  const env = { ...process.env, TERM: 'dumb' }
  const suite = spawn('tclsh', args, {
    cwd: sandbox.directory,
    env,
    stdio: ['ignore', 'pipe', 'inherit']
  })
  sandbox.add(manageChild(suite))
  if (verbose) suite.stdout.on('data', (chunk: Buffer) => process.stdout.write(chunk))
  const output = await text(suite.stdout)
  if (node.exitStatus !== undefined) throw new UserError(`the node exited in ${unit}:\n${node.log}`)
  node.kill('SIGKILL')
  return parseOutput(output)
}

async function main(sandbox: Sandbox, { source, units, verbose }: Options): Promise<number> {
  if (spawnSync('tclsh', { input: '' }).status !== 0) {
    throw new UserError('tclsh is not installed; run `apt-get install tcl`')
  }
  const { directory } = sandbox
  const version = copySuite(source ?? downloadSource(join(directory, 'download')), directory)
  console.log(`the test suite of Redis ${version}`)
  const results = new Map<string, UnitResult>()
  for (const unit of units) {
    const result = await runUnit(sandbox, unit, verbose)
    results.set(unit, result)
    console.log(formatResult(unit, result))
    for (const line of result.failed) console.log(`  failed: ${line}`.slice(0, LINE_LENGTH_MAX))
    for (const [reason, { length }] of Map.groupBy(result.leftOut, (each) => each.reason)) {
      console.log(`  left out ${length}: ${reason}`)
    }
  }
  const basic = BASIC_UNITS.flatMap((unit) => results.get(unit) ?? [])
  const totals = new Map([['total', combine([...results.values()])]])
  if (basic.length === BASIC_UNITS.length) totals.set('the eleven basic units', combine(basic))
  for (const [name, total] of totals) console.log(formatResult(name, total))
  return [...totals.values()].every((each) => each.isComplete && percentPassed(each) >= PERCENT_MIN)
    ? 0
    : 1
}

const options = parseCommandLine(parseOptions, HELP)
if (options !== undefined) await runInSandbox((sandbox) => main(sandbox, options))
