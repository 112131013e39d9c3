import { execFile } from 'node:child_process'
import { copyFileSync, mkdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import process from 'node:process'
import { expect, type TestContext, test } from 'vitest'
import { manageChild } from '../../../cluster/sandbox.ts'
import { BIN, spawnCommand } from '../../support/processes/command.ts'
import { NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'
import {
  COMPOSE,
  COPY_OPTIONS,
  copyFiles,
  type Environment,
  KUBERNETES,
  OPTIONS,
  type Option,
  type Platform,
  type Program,
  SYSTEMD
} from '../../support/processes/manifests.ts'
import { createCertificate } from '../../support/transport/certificates.ts'
import { Hosts } from './hosts.ts'

// Runs the commands of cluster/deploy as they stand, with their host names and ports. Only paths
// are replaced, each by the folder that stands for its volume.

const TIMEOUT_MS = 240_000

/** A program on its host. */
class Instance {
  readonly program: Program
  readonly host: string
  readonly launcher: readonly string[]
  readonly #root: string

  constructor(program: Program, hosts: Hosts, directory: string) {
    const [host = '', ...aliases] = program.names
    this.program = program
    this.host = host
    this.#root = join(directory, host)
    hosts.add(host, aliases)
    hosts.move(host)
    this.launcher = hosts.launcher(host)
  }

  get args(): string[] {
    return this.program.args.map((arg) => this.pathOf(arg))
  }

  get environment(): Environment {
    const all = Object.entries({ ...this.program.environment, TMPDIR: '/tmp' })
    return Object.fromEntries(all.map(([name, value]) => [name, this.pathOf(value)]))
  }

  /** Throws for a path that is not mounted, because the root file system is read-only. */
  pathOf(value: string): string {
    if (!/^\/(etc|run|tmp|var)\b/.test(value)) return value
    for (const [path, source] of Object.entries(this.program.mounts)) {
      if (!`${value}/`.startsWith(`${path}/`)) continue
      if (source === '') mkdirSync(join(this.#root, path), { recursive: true })
      return join(source || join(this.#root, path), value.slice(path.length))
    }
    throw new Error(`nothing is mounted at ${value} on ${this.host}`)
  }

  /** Like `docker exec`. Rejects unless the command succeeds. */
  exec(command: readonly string[], more: Environment = {}, input?: Buffer): Promise<string> {
    const [program = '', ...args] = [...this.launcher, ...command]
    const folders = [join(this.#root, '..', 'bin'), dirname(process.execPath), process.env.PATH]
    const env = { PATH: folders.join(':'), KEYMESH_TIMEOUT: '30s', ...this.environment, ...more }
    return new Promise((resolve, reject) => {
      const child = execFile(program, args, { env }, (error, stdout) =>
        error ? reject(new Error(`${error.message}${stdout}`)) : resolve(stdout)
      )
      if (input !== undefined) child.stdin?.end(input)
    })
  }

  keymesh(line: string, more?: Environment, input?: Buffer): Promise<string> {
    return this.exec(['keymesh', ...line.split(' ')], more, input)
  }
}

function createFiles(directory: string): void {
  copyFiles(directory)
  const tls = join(directory, 'secrets', 'tls')
  const ca = createCertificate(directory, 'ca')
  createCertificate(tls, 'tls', 30, ca)
  copyFileSync(ca.certFile, join(tls, 'ca.crt'))
  mkdirSync(join(directory, 'bin'))
  symlinkSync(BIN, join(directory, 'bin', 'keymesh'))
}

/** Follows the comments of options/users. Returns the variables of an admin's commands. */
async function enableUsers(node: Instance, directory: string): Promise<Environment> {
  const file = (name: string): string => join(directory, 'secrets', `${name}.token`)
  for (const [user, role] of Object.entries({ hook: 'monitor', backup: 'admin' })) {
    await node.keymesh(`role add ${role} --${role}`)
    writeFileSync(file(user), await node.keymesh(`user add ${user} --role ${role}`))
  }
  await node.keymesh('auth enable')
  return { KEYMESH_TOKEN_FILE: file('backup'), KEYMESH_SEED: `${node.host}:7201` }
}

async function checkHealth(instance: Instance, from: Instance): Promise<void> {
  const { commands = [], probes = [] } = instance.program
  for (const probe of probes) {
    await from.exec(['curl', '--fail-with-body', '--retry', '5', `http://${instance.host}${probe}`])
  }
  for (const command of commands) await instance.exec(command)
}

function checkListeners(log: string, { ports }: Program, options: readonly Option[]): void {
  const lines = log.split('\n').filter((line) => line.includes('"msg":"listening"'))
  const urls = JSON.parse(lines[0] ?? '') as Record<string, string | undefined>
  for (const name of ['http', 'redis', 's3'] as const) {
    const url = URL.parse(urls[name] ?? '')
    expect(url !== null, name).toBe(name === 'http' || options.includes(name))
    if (url === null) continue
    expect(/^(https|rediss):$/.test(url.protocol), url.href).toBe(options.includes('tls'))
    if (ports !== undefined) expect(ports).toContain(Number(url.port))
  }
}

/** Waits for the first scheduled backup, and returns its report and its content. */
async function runBackups(backup: Instance, from: Instance) {
  const { args, environment, launcher } = backup
  const child = spawnCommand(args, { environment, launcher })
  let report = ''
  for (const stream of [child.stdout, child.stderr]) {
    stream?.on('data', (chunk) => {
      report += chunk
    })
  }
  try {
    await expect.poll(() => report).toContain('.backup: full backup of 1 key')
    await checkHealth(backup, from)
  } finally {
    child.kill('SIGTERM')
    await manageChild(child).exited()
  }
  expect(child.exitCode, report).toBe(0)
  return { report, content: readFileSync(/^\S+\.backup(?=:)/m.exec(report)?.[0] ?? '') }
}

interface Setup {
  readonly platform: Platform
  readonly options: readonly Option[]
  /** Those of the first node. */
  readonly processes: number
}

async function deploy(context: TestContext, { platform, options, processes }: Setup) {
  if (!platform.isInstalled()) context.skip('its tool is not installed')
  await using sandbox = new NodeSandbox()
  const { directory } = sandbox
  const opened = await Hosts.open(directory, '10.0.0')
  if (typeof opened === 'string') return context.skip(opened)
  await using hosts = opened
  createFiles(directory)
  const deployment = platform.read(directory, options)
  const nodes = deployment.nodes.map((program) => new Instance(program, hosts, directory))
  const [first] = nodes as [Instance]
  const backup = new Instance(deployment.backup as Program, hosts, directory)
  const hasUsers = options.includes('users')
  // Only the hook of Kubernetes needs three nodes.
  const isAlone = platform !== KUBERNETES
  const running = nodes
    .slice(0, isAlone ? 1 : 3)
    .map(({ host, args, environment, launcher }, i) => {
      expect(args).toEqual(['start'])
      const size = {
        KEYMESH_PARTITIONS: '1',
        KEYMESH_PROCESSES: String(i === 0 ? processes : 1),
        ...(isAlone && { KEYMESH_BOOTSTRAP: 'true', KEYMESH_SEED: '' })
      }
      return sandbox.run(host, [], { environment: { ...environment, ...size }, launcher })
    })
  await Promise.all(running.map((node) => node.ready(READY_MS_MAX)))
  checkListeners(running[0]?.log ?? '', first.program, options)
  await first.keymesh('put key value')
  const admin = hasUsers ? await enableUsers(first, directory) : {}
  await checkHealth(first, backup)

  const { report, content } = await runBackups(backup, first)
  expect(report.includes('with users')).toBe(hasUsers)
  expect(await first.keymesh('restore -', admin, content)).toContain('restored 1 key')

  for (const node of running) node.kill('SIGTERM')
  for (const node of running) expect(await node.exited()).toBe(0)
}

const SETUPS: Readonly<Record<string, Setup>> = {
  'Kubernetes with all options': { platform: KUBERNETES, options: OPTIONS, processes: 2 },
  'Kubernetes with backups': { platform: KUBERNETES, options: ['backup'], processes: 1 },
  'Compose with all options': { platform: COMPOSE, options: OPTIONS, processes: 2 },
  'Compose with backups': { platform: COMPOSE, options: ['backup'], processes: 1 },
  'systemd with all options': { platform: SYSTEMD, options: OPTIONS, processes: 1 },
  // Without a monitor address, `keymesh probe` asks the HTTP API.
  'systemd with TLS': { platform: SYSTEMD, options: ['tls', 'backup'], processes: 1 }
}

for (const [name, setup] of Object.entries(SETUPS)) {
  test(
    `${name}: checks, hooks, a backup and a restore work`,
    (context) => deploy(context, setup),
    TIMEOUT_MS
  )
}

/** A standby of one node follows a source with another key, and is itself backed up. */
async function deployCopies(context: TestContext, platform: Platform) {
  if (!platform.isInstalled()) context.skip('its tool is not installed')
  await using sandbox = new NodeSandbox()
  const { directory } = sandbox
  const opened = await Hosts.open(directory, '10.0.0')
  if (typeof opened === 'string') return context.skip(opened)
  await using hosts = opened
  createFiles(directory)
  const { nodes, standby, backup } = platform.read(directory, ['backup', ...COPY_OPTIONS])
  const place = (program?: Program) => new Instance(program as Program, hosts, directory)
  const [target, source] = [place(nodes[0]), place(sourceProgram(directory))]
  const alone = { KEYMESH_PARTITIONS: '1', KEYMESH_BOOTSTRAP: 'true', KEYMESH_SEED: '' }
  for (const node of [source, target]) {
    const { host, launcher } = node
    const environment = { ...node.environment, ...alone }
    await sandbox.run(host, [], { environment, launcher }).ready(READY_MS_MAX)
  }
  await source.keymesh('cluster set history 24h')
  await source.keymesh('put key value')
  await using copier = startService(place(standby))
  await copier.prints(/following/)
  expect(await target.keymesh('status')).toMatch(/read-only\nlag +\d+m?s; copied up to/)
  expect(await target.keymesh('get key')).toContain('value')
  await using writer = startService(place(backup))
  await writer.prints(/archived up to/)
  await target.keymesh('standby promote --yes')
  await copier.prints(/was promoted/)
}

function startService({ args, environment, launcher }: Instance) {
  const child = spawnCommand(args, { environment, launcher })
  const output: Buffer[] = []
  for (const stream of [child.stdout, child.stderr])
    stream?.on('data', (chunk) => output.push(chunk))
  return {
    async prints(pattern: RegExp): Promise<void> {
      const hasEnded = () => child.stdout?.closed && child.stderr?.closed
      await expect
        .poll(() => (hasEnded() || pattern.test(output.join('')) ? true : output.join('')))
        .toBe(true)
      expect(output.join('')).toMatch(pattern)
    },
    async [Symbol.asyncDispose]() {
      child.kill('SIGKILL')
      await manageChild(child).exited()
    }
  }
}

const sourceProgram = (directory: string): Program => ({
  names: ['source', 'source.example'],
  args: ['start'],
  environment: {
    KEYMESH_DATA: '/var/lib/keymesh',
    KEYMESH_LISTEN: '0.0.0.0:7101',
    KEYMESH_CLUSTER_KEY_FILE: '/run/secrets/source-cluster-key'
  },
  mounts: { '/var/lib/keymesh': '', '/tmp': '', '/run/secrets': join(directory, 'secrets') }
})

for (const [name, platform] of Object.entries({ COMPOSE, KUBERNETES, SYSTEMD })) {
  test(
    `${name}: a standby and a continuous backup work`,
    (context) => deployCopies(context, platform),
    TIMEOUT_MS
  )
}
