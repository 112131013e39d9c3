import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import {
  appendFileSync,
  cpSync,
  existsSync,
  readFileSync,
  symlinkSync,
  writeFileSync
} from 'node:fs'
import { basename, join, resolve } from 'node:path'
import process from 'node:process'
import { parseCommandLine, parseFlags, UserError } from '../../../../cluster/arguments.ts'
import { freePorts } from '../../../../cluster/ports.ts'
import { NodeSandbox, READY_MS_MAX } from '../../../support/processes/harness.ts'

// Runs the tests of BullMQ's repository against a KeyMesh node. Nothing of the repository is built:
// the tests use the published package of the same version.
//
// Some tests assume that a write takes about a millisecond, so use an idle machine. Three can fail
// even then, although no job is lost or repeated. The first two assume that a worker's first script
// is answered before its second connection is ready, but KeyMesh first syncs the answer to disk. A
// Redis whose replies to writes are delayed by 5 ms shows both effects too.
// - "do not call moveToActive more than concurrency factor + 1" also counts the first BZPOPMIN.
// - "does not process a job that is being processed when a new queue starts" adds the job before
//   the first worker waits, so the second worker gets it.
// - "should emit an event when a job becomes active" listens only after `add` has returned.

const REPOSITORY = 'https://github.com/taskforcesh/bullmq.git'
const TAG = 'v6.2.0'
const TEST_DEPENDENCIES = ['ioredis', 'moment', 'progress', 'rrule', 'sinon', 'test-console']

/** BullMQ's own configuration also excludes the tests of other clients and of PostgreSQL. */
const LEFT_OUT: Readonly<Record<string, string>> = {
  'script_loader.test.ts': 'it tests the build tools of BullMQ',
  'postgres-queue-backend.test.ts': 'it tests the backend for PostgreSQL',
  'child_stdio_null.test.ts': 'it tests child processes and uses no server',
  'child-pool.test.ts': 'it tests child processes and uses no server'
}

const HELP = `node test/compatibility/redis/bullmq/run.ts
  [--source DIR] [--only NAME,NAME] [--tests REGEX]
  --source DIR   a checkout of ${REPOSITORY}; default: download ${TAG}
  --only NAME    run only the test files whose names contain NAME
  --tests REGEX  run only the tests whose names match`

const FLAGS = {
  source: { type: 'string' },
  only: { type: 'string' },
  tests: { type: 'string' },
  help: { type: 'boolean', default: false }
} as const

interface Options {
  readonly source: string | undefined
  readonly filters: readonly string[]
}

interface FileResult {
  readonly name: string
  readonly status: string
  readonly message: string
  readonly assertionResults: readonly {
    readonly fullName: string
    readonly status: string
    readonly failureMessages: readonly string[]
  }[]
}

function parseOptions(args: readonly string[]): Options | undefined {
  const { source, only, tests, help } = parseFlags(args, FLAGS, HELP)
  if (source !== undefined && !existsSync(join(source, 'tests', 'worker.test.ts'))) {
    throw new UserError(`--source: ${source} does not contain the tests of BullMQ 6`)
  }
  const filters = only?.split(',') ?? []
  if (tests !== undefined) filters.push(`--testNamePattern=${tests}`)
  return help ? undefined : { source, filters }
}

function download(directory: string): string {
  execFileSync('git', ['clone', '--quiet', '--depth', '1', '--branch', TAG, REPOSITORY, directory])
  return directory
}

/** Copies the tests to `directory`, installs what they import, and returns BullMQ's version. */
function prepare(source: string, directory: string): string {
  const { version, devDependencies } = JSON.parse(
    readFileSync(join(source, 'package.json'), 'utf8')
  )
  for (const name of ['tests', 'vitest.config.ts', 'vitest.setup.ts'])
    cpSync(join(source, name), join(directory, name), { recursive: true })
  cpSync(join(import.meta.dirname, 'redirect.ts'), join(directory, 'redirect.ts'))
  appendFileSync(join(directory, 'vitest.setup.ts'), "\nimport './redirect.ts'\n")
  const dependencies = {
    bullmq: version,
    ...Object.fromEntries(TEST_DEPENDENCIES.map((name) => [name, devDependencies[name]]))
  }
  writeFileSync(join(directory, 'package.json'), JSON.stringify({ dependencies }))
  execFileSync('npm', ['install', '--ignore-scripts', '--no-audit'], { cwd: directory })
  symlinkSync(resolve('node_modules/vitest'), join(directory, 'node_modules/vitest'))
  symlinkSync('node_modules/bullmq/dist/cjs', join(directory, 'src'))
  symlinkSync('node_modules/bullmq/dist', join(directory, 'dist'))
  return version
}

async function runTests(
  directory: string,
  port: string,
  filters: readonly string[]
): Promise<FileResult[]> {
  const excluded = Object.keys(LEFT_OUT).map((name) => `--exclude=tests/${name}`)
  const flags = [
    '--no-file-parallelism',
    '--reporter=dot',
    '--reporter=json',
    '--outputFile.json=report.json'
  ]
  const child = spawn(
    process.execPath,
    ['node_modules/vitest/vitest.mjs', 'run', ...flags, ...excluded, ...filters],
    {
      cwd: directory,
      env: { ...process.env, REDIS_HOST: '127.0.0.1', REDIS_PORT: port },
      stdio: ['ignore', process.stderr, process.stderr]
    }
  )
  await once(child, 'close')
  return JSON.parse(readFileSync(join(directory, 'report.json'), 'utf8')).testResults
}

function failuresOf({ name, status, message, assertionResults }: FileResult): string[] {
  const failures = assertionResults
    .filter((test) => test.status === 'failed')
    .map(({ fullName, failureMessages }) => `${fullName}: ${failureMessages[0]}`)
  if (status === 'failed' && failures.length === 0) failures.push(message)
  return failures.map((failure) => `${basename(name)}: ${failure.split('\n')[0]}`)
}

async function main({ source, filters }: Options, sandbox: NodeSandbox): Promise<number> {
  const directory = join(sandbox.directory, 'suite')
  const version = prepare(source ?? download(join(sandbox.directory, 'source')), directory)
  const port = String(await freePorts(1))
  await sandbox
    .start('node', ['--bootstrap', '--partitions', '4', '--redis', port])
    .ready(READY_MS_MAX)
  const files = await runTests(directory, port, filters)
  const tests = files.flatMap(({ assertionResults }) => assertionResults)
  const failures = files.flatMap(failuresOf)
  const passed = tests.filter(({ status }) => status === 'passed').length
  console.log(`BullMQ ${version}`)
  for (const [name, reason] of Object.entries(LEFT_OUT)) console.log(`left out: ${name}: ${reason}`)
  for (const { status, fullName } of tests) {
    if (status !== 'passed' && status !== 'failed')
      console.log(`left out: ${fullName}: BullMQ or --tests skips it`)
  }
  for (const failure of failures) console.log(`failed: ${failure}`)
  console.log(`${passed} passed, ${failures.length} failed`)
  return passed > 0 && failures.length === 0 ? 0 : 1
}

const options = parseCommandLine(parseOptions, HELP)
if (options !== undefined) {
  const sandbox = new NodeSandbox()
  process.exitCode = await main(options, sandbox).finally(() => sandbox[Symbol.asyncDispose]())
}
