import { spawn, spawnSync } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { existsSync, readFileSync, writeFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import process from 'node:process'
import { parseXml, XmlElement } from '@rgrove/parse-xml'
import { parseCommandLine, parseFlags, UserError } from '../../../cluster/arguments.ts'
import { NodeProcess } from '../../../cluster/nodes.ts'
import { manageChild, runInSandbox, type Sandbox } from '../../../cluster/sandbox.ts'
import { connect } from '../../../src/client/connect.ts'
import { AccessKeys } from '../../../src/interfaces/s3/access-keys.ts'
import { OWNER_ID } from '../../../src/interfaces/s3/operations/context.ts'
import { PREFIX_DEFAULT } from '../../../src/layers/files/layout.ts'
import { findTests, knownFailure, type SuiteTest } from './selection.ts'

const FILES = ['s3tests/functional/test_s3.py', 's3tests/functional/test_headers.py']
const MODULES = ['boto3', 'pytest', 'munch', 'isodate', 'pytz', 'requests']
/** The suite reads a section for each of these users, even if no test needs it. */
const USERS = ['s3 main', 's3 alt', 's3 tenant', 'iam', 'iam root', 'iam alt root']
const PERCENT_MIN = 98
const READY_MS_MAX = 60_000
const LINE_LENGTH_MAX = 240
const HOST = '127.0.0.1'

const HELP = `node test/compatibility/s3/run.ts
  --source DIR [--python PROGRAM] [--only PATTERN] [--verbose]
Runs the tests of ceph/s3-tests for the supported features against a new KeyMesh node.
Fails if a test fails for no known reason, or if less than ${PERCENT_MIN} % of the tests pass.
  --source DIR       a checkout of https://github.com/ceph/s3-tests
  --python PROGRAM   default: python3. It needs ${MODULES.join(', ')}.
                     boto3 1.43 works; that of Debian 12 is too old
  --only PATTERN     run only the tests whose names match this regular expression
  --verbose          print the output of pytest, and name each test that is left out`

const FLAGS = {
  source: { type: 'string' },
  python: { type: 'string', default: 'python3' },
  only: { type: 'string' },
  verbose: { type: 'boolean', default: false },
  help: { type: 'boolean', default: false }
} as const

interface Options {
  readonly source: string
  readonly python: string
  readonly only: RegExp | undefined
  readonly verbose: boolean
}

interface Outcome {
  readonly name: string
  /** Undefined if the test passed. */
  readonly failure: string | undefined
}

function parseOptions(args: readonly string[]): Options | undefined {
  const { source, python, only, verbose, help } = parseFlags(args, FLAGS, HELP)
  if (help) return undefined
  if (source === undefined || !FILES.every((file) => existsSync(join(source, file)))) {
    throw new UserError(`--source must be a checkout of ceph/s3-tests\n${HELP}`)
  }
  return { source: resolve(source), python, only: only ? new RegExp(only) : undefined, verbose }
}

/** Starts a node, and returns it with the suite's configuration. */
async function startNode(sandbox: Sandbox) {
  const data = join(sandbox.directory, 'node')
  const masterKey = randomBytes(32)
  writeFileSync(`${data}.key`, masterKey.toString('hex'))
  const flags = [
    ['--bootstrap', '--partitions', '4', '--data', data, '--s3-master-key-file', `${data}.key`],
    ['--listen', `${HOST}:0`, '--http', `${HOST}:0`, '--s3', `${HOST}:0`]
  ].flat()
  const node = sandbox.add(new NodeProcess(flags, `${data}.log`))
  await node.ready(READY_MS_MAX)
  const kv = await connect({ seeds: await node.listening(), timeout: READY_MS_MAX })
  const key = await new AccessKeys(kv, () => []).add([masterKey], {
    user: null,
    prefix: PREFIX_DEFAULT
  })
  await kv.close()
  const { port } = new URL(await node.listening('s3'))
  const configuration = [
    ['[DEFAULT]', `host = ${HOST}`, `port = ${port}`, 'is_secure = False'],
    [`access_key = ${key.id}`, `secret_key = ${key.secret}`],
    ['display_name', 'user_id', 'email', 'tenant'].map((name) => `${name} = ${OWNER_ID}`),
    [...USERS, 'fixtures'].map((section) => `[${section}]`)
  ]
  return { node, configuration: configuration.flat().join('\n') }
}

async function runTests(sandbox: Sandbox, tests: readonly SuiteTest[], options: Options) {
  const { node, configuration } = await startNode(sandbox)
  const [settings, report] = [
    join(sandbox.directory, 'settings'),
    join(sandbox.directory, 'report')
  ]
  writeFileSync(settings, configuration)
  const env = {
    PATH: process.env.PATH,
    S3TEST_CONF: settings,
    PYTHONDONTWRITEBYTECODE: '1',
    // Keep boto3 away from the developer's AWS settings and from the EC2 metadata service.
    AWS_EC2_METADATA_DISABLED: 'true',
    AWS_CONFIG_FILE: '/dev/null',
    AWS_SHARED_CREDENTIALS_FILE: '/dev/null',
    AWS_MAX_ATTEMPTS: '1'
  }
  const args = ['-m', 'pytest', '-p', 'no:cacheprovider', '--tb=short', `--junitxml=${report}`]
  const ids = tests.map(({ file, name }) => `${file}::test_${name}`)
  const pytest = spawn(options.python, [...args, ...ids], {
    cwd: options.source,
    env,
    stdio: ['ignore', options.verbose ? 'inherit' : 'ignore', 'inherit']
  })
  sandbox.add(manageChild(pytest))
  const [code] = await once(pytest, 'exit')
  if (node.exitStatus !== undefined) throw new UserError(`the node exited:\n${node.log}`)
  // pytest exits with 1 if a test fails.
  if (code !== 0 && code !== 1) throw new UserError(`pytest exited with ${code}; use --verbose`)
  return parseReport(readFileSync(report, 'utf8'))
}

/** Reads a JUnit report. A test that skips itself counts as failed. */
function parseReport(xml: string): Outcome[] {
  const elementsOf = (parent: { readonly children: readonly unknown[] }) =>
    parent.children.filter((child) => child instanceof XmlElement)
  const cases = elementsOf(parseXml(xml)).flatMap(elementsOf).flatMap(elementsOf)
  return cases.map((test) => ({
    name: test.attributes.name?.replace(/^test_/, '') ?? '',
    failure: elementsOf(test)[0]?.attributes.message?.replace(/\s+/g, ' ')
  }))
}

async function main(sandbox: Sandbox, options: Options): Promise<number> {
  const { source, python, only, verbose } = options
  if (spawnSync(python, ['-c', `import ${MODULES.join()}`]).status !== 0) {
    throw new UserError(`${python} must be installed, with the modules ${MODULES.join(', ')}`)
  }
  const all = FILES.flatMap((file) => findTests(file, readFileSync(join(source, file), 'utf8')))
  const matching = all.filter(({ name }) => only?.test(name) ?? true)
  const groups = Map.groupBy(matching, ({ leftOutFor }) => leftOutFor)
  for (const [reason, tests] of groups) {
    if (reason === undefined) continue
    const names = verbose ? ` (${tests.map(({ name }) => name).join(' ')})` : ''
    console.log(`left out ${tests.length}: ${reason}${names}`)
  }
  const selected = groups.get(undefined)
  if (selected === undefined) throw new UserError('no test is selected')
  const outcomes = await runTests(sandbox, selected, options)
  const failed = outcomes.filter(({ failure }) => failure !== undefined)
  for (const { name, failure } of failed) {
    const reason = knownFailure(name) ?? `UNEXPECTED: ${failure}`
    console.log(`failed: ${name}: ${reason}`.slice(0, LINE_LENGTH_MAX))
  }
  const passed = outcomes.length - failed.length
  const percent = (100 * passed) / outcomes.length
  console.log(`${passed} of ${outcomes.length} tests passed (${percent.toFixed(1)} %)`)
  const isExplained = failed.every(({ name }) => knownFailure(name) !== undefined)
  return isExplained && (only !== undefined || percent >= PERCENT_MIN) ? 0 : 1
}

const options = parseCommandLine(parseOptions, HELP)
if (options !== undefined) await runInSandbox((sandbox) => main(sandbox, options))
