import { execFile } from 'node:child_process'
import { cpSync, mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { promisify } from 'node:util'
import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import { parseCommands, parseExamples } from '../../docs/examples.ts'
import { LATEST_RELEASE, releasedBuild } from '../../support/processes/released.ts'
import { Hosts } from '../deployment/hosts.ts'
import { Container } from './container.ts'

// Follows the manual on three machines with Debian 12 and systemd. They have the release archive,
// but no Node.js, and no network beyond their own.

const run = promisify(execFile)
const TIMEOUT_MS = 15 * 60_000
/** More than the five after which systemd gives up by default. */
const STARTS = 7
const SEEDS = 'KEYMESH_SEED=10.0.0.1:7101,10.0.0.2:7101,10.0.0.3:7101'
const AS_ADMIN = `export ${SEEDS} KEYMESH_CLUSTER_KEY_FILE=key\n`
const STATUS = `${AS_ADMIN}keymesh status --wait`

const directory = mkdtempSync(join(tmpdir(), 'keymesh-systemd-'))
const root = join(directory, 'debian')
afterAll(() => rmSync(directory, { recursive: true, force: true }), TIMEOUT_MS)

/** The commands of the example that contains `text`. */
function commandsOf(page: string, text: string): string {
  const path = `docs/${page}.md`
  const examples = parseExamples({ path, text: readFileSync(path, 'utf8') })
  const example = examples.find(({ code }) => code.includes(text))
  if (example === undefined) throw new Error(`${path} has no example with ${text}`)
  const lines = parseCommands(example).map(({ line }) => line)
  return `${lines.join('\n').replaceAll('linux-x64', `linux-${process.arch}`)}\n`
}

const INSTALL = commandsOf('deployment', 'sha256sum')

beforeAll(async () => {
  const packages = '--include=systemd,systemd-sysv,sudo,openssl,curl'
  const [{ stdout }] = await Promise.all([
    run(process.execPath, ['scripts/archive.js', directory]),
    run('debootstrap', ['--variant=minbase', packages, 'bookworm', root])
  ])
  await run('cp', [stdout.trim(), `${stdout.trim()}.sha256`, join(root, 'root')])
  await run('chroot', [root, 'sh', '-ec', `cd /root\n${commandsOf('deployment', '> key')}`])
}, TIMEOUT_MS)

/** Boots three machines. On each, it runs `install` and then sets up the unit. */
async function startCluster(stack: AsyncDisposableStack, install: string): Promise<Container[]> {
  const hosts = await Hosts.open(directory, '10.0.0')
  if (typeof hosts === 'string') throw new Error(hosts)
  stack.use(hosts)
  const machines = ['node-1', 'node-2', 'node-3'].map((name) => {
    hosts.add(name)
    hosts.move(name)
    return stack.use(new Container(root, hosts, name))
  })
  const setUp = async (machine: Container, i: number): Promise<void> => {
    await machine.booted
    const editor = `export SUDO_EDITOR='sed -i /SEED/!s/10.0.0.1/10.0.0.${i + 1}/'\n`
    await machine.shell(install + editor + commandsOf('deployment', 'systemctl enable'))
  }
  await Promise.all(machines.map(setUp))
  await machines[0]?.shell(`${STATUS} && keymesh put app/kept value`)
  return machines
}

const property = async (machine: Container, name: string): Promise<string> =>
  (await machine.shell(`systemctl show keymesh --value --property ${name}`)).trim()

describe('a cluster from the archive', { timeout: TIMEOUT_MS }, () => {
  const stack = new AsyncDisposableStack()
  let machines: Container[]
  let first: Container
  beforeAll(async () => {
    machines = await startCluster(stack, INSTALL)
    first = machines[0] as Container
  }, TIMEOUT_MS)
  afterAll(() => stack.disposeAsync(), TIMEOUT_MS)

  test('needs nothing else, and brings the licences', async () => {
    expect(await first.shell('type -P node npm keymesh || true')).toBe('/usr/local/bin/keymesh\n')
    expect(await first.shell('/sbin/ldconfig -p')).not.toContain('libatomic')
    expect(await first.shell(STATUS)).toMatch(/^healthy/)
    await first.shell(`cd /opt/keymesh-*
      ls LICENSE libexec/LICENSE libexec/lib/{copyright,GPL-3} dist/licenses.txt
      ls node_modules/classic-level/deps/*/*/{LICENSE,COPYING}`)
  })

  test('has its name in the process list, and its log levels in the journal', async () => {
    const pid = await property(first, 'MainPID')
    expect(await first.shell(`cat /proc/${pid}/comm`)).toBe('keymesh\n')
    const journal = (range: string) => first.shell(`journalctl -u keymesh -o cat -p ${range}`)
    await first.shell(`systemctl restart keymesh && ${STATUS}`)
    expect(await journal('info..info')).toMatch(/^\{"level":"info"/m)
    expect(await journal('info..info')).not.toMatch(/"level":"(warn|error)"/)
  })

  test('starts after any number of restarts', async () => {
    for (let i = 0; i < STARTS; i++) await first.shell('systemctl restart keymesh')
    expect(await first.shell(STATUS)).toMatch(/^nodes +3 of 3 up$/m)
  })

  test('starts after any number of crashes', async () => {
    for (let i = 0; i < STARTS; i++) {
      const pid = await property(first, 'MainPID')
      await first.shell(`kill -KILL ${pid}`)
      await expect.poll(() => property(first, 'MainPID')).not.toMatch(new RegExp(`^(0|${pid})$`))
    }
    expect(await first.shell(`${STATUS} && keymesh get app/kept`)).toMatch(/3 of 3 up.*value/s)
  })

  test('stays stopped if the operator must act, and says why', async () => {
    const settings = '/etc/keymesh/keymesh.env'
    await first.shell(`echo KEYMESH_PARTITIONS=many >> ${settings} && systemctl restart keymesh`)
    await expect.poll(() => property(first, 'ActiveState')).toBe('failed')
    expect(await property(first, 'ExecMainStatus')).toBe('2')
    await expect.poll(() => first.shell('journalctl -u keymesh -p err')).toMatch(/PARTITIONS.*many/)
    await first.shell(`sed -i /PARTITIONS/d ${settings} && systemctl start keymesh\n${STATUS}`)
  })

  test('takes TLS and users', async () => {
    const [createAuthority = '', sign = ''] = commandsOf('security', 'keymesh-ca').split('\n')
    const authority = await first.shell(`${createAuthority}\ntar -c ca.* | base64 -w0`)
    for (const [i, machine] of machines.entries()) {
      await machine.shell(`echo ${authority} | base64 -d | tar -x
        ${sign.replace('127.0.0.1', `10.0.0.${i + 1}`)}
        ${commandsOf('security', '/etc/keymesh-tls')}${STATUS}`)
    }
    await first.shell(AS_ADMIN + commandsOf('security', 'role add admin'))
    await first.shell(AS_ADMIN + commandsOf('security', 'keymesh auth enable'))
    const curl = 'curl -sS --cacert ca.crt -u ada:$(cat ada.token)'
    const get = (key: string) => first.shell(`${curl} https://10.0.0.2:8101/v1/kv/${key}`)
    expect(await get('app/kept')).toBe('value')
    expect(await get('other')).toMatch(/"forbidden"/)
  })
})

test('the previous release is upgraded, node by node', { timeout: TIMEOUT_MS }, async (context) => {
  const previous = releasedBuild(LATEST_RELEASE)
  if (previous === undefined) return context.skip('the git history lacks the release')
  for (const name of ['bin', 'dist', 'package.json'])
    cpSync(join(dirname(previous.program), '..', name), join(root, 'old', name), {
      recursive: true
    })
  // Its build has no archive, so it borrows Node.js and the packages of this one.
  const installPrevious = `${INSTALL}
    cp -a /opt/keymesh-*/{libexec,node_modules} /old && cp /opt/keymesh-*/bin/keymesh /old/bin
    ln -sf /old/bin/keymesh /usr/local/bin/keymesh\n`
  await using stack = new AsyncDisposableStack()
  const machines = await startCluster(stack, installPrevious)
  const first = machines[0] as Container
  expect(await first.shell('keymesh --version && rm -r /opt/keymesh-*')).toMatch(/0\.6\.0/)
  const update = commandsOf('updating-a-cluster', 'can-stop')
  for (const [i, machine] of machines.entries())
    await machine.shell(AS_ADMIN + update.replace('10.0.0.1', `10.0.0.${i + 1}`))
  const finish = `${AS_ADMIN}keymesh cluster upgrade && keymesh get app/kept`
  expect(await first.shell(finish)).toMatch(/at version 8.*value/s)
})
