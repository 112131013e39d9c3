import { execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import {
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { afterAll, expect, onTestFinished, test } from 'vitest'
import { outputPattern, parseCommands, parseExamples } from '../../docs/examples.ts'

// Follows the README in a fresh Debian 12 that has only Node.js 26, its npm, git and curl. It needs
// root, and the ports of `npm run cluster`.

const run = promisify(execFile)
const HOME = '/reader'
const USER = '1000:1000'
const CERTIFICATES = '/etc/ssl/extra.pem'
const TIMEOUT_MS = 30 * 60_000

const root = mkdtempSync(join(tmpdir(), 'keymesh-debian-'))
afterAll(() => rmSync(root, { recursive: true, force: true }), TIMEOUT_MS)

const readme = readFileSync('README.md', 'utf8')
const examples = parseExamples({ path: 'README.md', text: readme })

function exampleWith(text: string) {
  const example = examples.find(({ code }) => code.includes(text))
  if (example === undefined) throw new Error(`the README has no example with ${text}`)
  return example
}

function inlineCommand(pattern: RegExp): string {
  const command = readme.match(/(?<=`)[^`\n]+(?=`)/g)?.find((code) => pattern.test(code))
  if (command === undefined) throw new Error(`the README has no command like ${pattern}`)
  return command
}

/** Installs the system, and copies the files of this checkout that a clone would have. */
async function bootstrap(): Promise<void> {
  // Node.js needs libatomic1.
  const packages = '--include=git,curl,ca-certificates,libatomic1'
  await run('debootstrap', ['--variant=minbase', packages, 'bookworm', root])
  // The layout of an official Node.js, which must be the one that runs this test.
  const npm = join(process.execPath, '../../lib/node_modules/npm')
  cpSync(process.execPath, join(root, 'usr/local/bin/node'))
  cpSync(npm, join(root, 'usr/local/lib/node_modules/npm'), { recursive: true })
  for (const name of ['npm', 'npx'])
    symlinkSync(`../lib/node_modules/npm/bin/${name}-cli.js`, join(root, 'usr/local/bin', name))
  cpSync('/etc/hosts', join(root, 'etc/hosts'))
  const { NODE_EXTRA_CA_CERTS: extra } = process.env
  writeFileSync(join(root, CERTIFICATES), extra === undefined ? '' : readFileSync(extra))
  const { stdout } = await run('git', ['ls-files', '-z'], { maxBuffer: 2 ** 24 })
  for (const file of stdout.split('\0').filter(existsSync))
    cpSync(file, join(root, HOME, 'keymesh', file))
  mkdirSync(join(root, HOME, 'project'))
  writeFileSync(join(root, HOME, 'project/transfer.mts'), exampleWith("from 'keymesh'").code)
  await run('chown', ['-R', USER, join(root, HOME)])
  await run('chmod', ['755', root])
}

/** The arguments of `unshare` that run `line` as a user. All its processes end with `unshare`. */
function inside(directory: string, line: string): string[] {
  const network = Object.entries(process.env)
    .filter(([name]) => /^(https?_proxy|no_proxy|npm_config_registry)$/i.test(name))
    .map(([name, value]) => `${name}=${value}`)
  const variables = [
    `HOME=${HOME}`,
    'PATH=/usr/local/bin:/usr/bin:/bin',
    `NODE_EXTRA_CA_CERTS=${CERTIFICATES}`
  ]
  return [
    ...['--pid', '--kill-child', `--mount-proc=${root}/proc`],
    // A change of the user would cancel --kill-child, so the first process stays root.
    ...['timeout', `${TIMEOUT_MS / 1000}`, 'chroot', `--userspec=${USER}`, root],
    ...['env', '-i', ...variables, ...network, 'bash', '-c', `cd ~/${directory} && ${line}`]
  ]
}

const shell = (directory: string, line: string) => run('unshare', inside(directory, line))

async function startCluster(): Promise<void> {
  const [first] = parseCommands(exampleWith('npm run cluster'))
  const cluster = spawn('unshare', inside('keymesh', first?.line ?? ''))
  const closed = once(cluster, 'close')
  onTestFinished(async () => {
    cluster.kill('SIGKILL')
    await closed
  })
  let output = ''
  await new Promise<void>((resolve, reject) => {
    for (const stream of [cluster.stdout, cluster.stderr]) {
      stream.on('data', (chunk) => {
        output += chunk
        if (output.includes('ready: 3 nodes')) resolve()
      })
    }
    closed.then(
      ([code]) => reject(new Error(`${first?.line} exited with ${code}: ${output}`)),
      reject
    )
  })
}

test(
  'the cluster, the program and the load test of the README run on a plain Debian 12',
  async () => {
    await bootstrap()
    const { stdout: packages } = await shell('', 'dpkg --get-selections | cut -f1 | cut -d: -f1')
    expect(packages).toMatch(/^git$/m)
    expect(packages).not.toMatch(/^(gcc|g\+\+|make|python3.*)$/m)
    await startCluster()

    for (const { line, output } of parseCommands(exampleWith('curl -X PUT')))
      expect((await shell('keymesh', line)).stdout.trim()).toMatch(
        outputPattern(output?.trim() ?? '')
      )

    await shell('keymesh', inlineCommand(/^npm pack$/))
    await shell('project', inlineCommand(/^npm install .*\.tgz$/))
    const program = await shell('project', inlineCommand(/^node transfer\.mts$/))
    expect(program.stdout).toBe(exampleWith("from 'keymesh'").output)

    const { stderr } = await shell('keymesh', exampleWith('npx autocannon').code)
    expect(stderr).toMatch(/^[1-9]\S* requests in /m)
    expect(stderr).not.toMatch(/errors|non 2xx/)
  },
  TIMEOUT_MS
)
