import { type ChildProcess, execFileSync, spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'

const BRIDGE = 'hub'
/** Sets up the namespaces, prints a line, and keeps them alive until standard input closes. */
const SETUP_SCRIPT = [
  'mount -t tmpfs none /run && mkdir /run/netns',
  'mount --bind "$1" /etc/hosts',
  `ip link add ${BRIDGE} type bridge && ip link set ${BRIDGE} up`,
  'echo made && exec cat'
].join(' && ')

/**
 * Emulates hosts on one network with Linux namespaces. A shared /etc/hosts replaces DNS. The
 * namespaces disappear when their last process exits.
 */
export class Hosts implements AsyncDisposable {
  readonly #holder: ChildProcess
  readonly #hostsFile: string
  readonly #network: string
  readonly #addresses = new Map<string, string>()
  readonly #aliases = new Map<string, readonly string[]>()
  #addressCount = 0

  private constructor(holder: ChildProcess, hostsFile: string, network: string) {
    this.#holder = holder
    this.#hostsFile = hostsFile
    this.#network = network
  }

  /**
   * Returns the reason as a string if namespaces are unavailable. `network` is the first three
   * bytes of every address; public addresses are safe, because no packet leaves the namespaces.
   */
  static async open(directory: string, network = '10.78.0'): Promise<Hosts | string> {
    const hostsFile = join(directory, 'hosts')
    writeFileSync(hostsFile, '')
    const args = ['--net', '--mount', 'sh', '-c', SETUP_SCRIPT, 'sh', hostsFile]
    const probe = spawnSync('unshare', args, { input: '' })
    if (probe.status !== 0)
      return `namespaces are unavailable: ${probe.error ?? probe.stderr}`.trim()
    const holder = spawn('unshare', args, { stdio: ['pipe', 'pipe', 'inherit'] })
    await once(holder.stdout, 'data')
    return new Hosts(holder, hostsFile, network)
  }

  /** Adds a host whose name does not resolve until `move` is called. */
  add(name: string, aliases: readonly string[] = []): void {
    this.#aliases.set(name, aliases)
    const port = `to-${name}`
    this.#run('ip', 'netns', 'add', name)
    this.#run('ip', 'link', 'add', port, 'type', 'veth', 'peer', 'name', 'eth0', 'netns', name)
    this.#run('ip', 'link', 'set', port, 'master', BRIDGE, 'up')
    this.#run('ip', '-n', name, 'link', 'set', 'lo', 'up')
    this.#run('ip', '-n', name, 'link', 'set', 'eth0', 'up')
  }

  /** Replaces the host's address with one that has never been used. */
  move(name: string): void {
    const address = `${this.#network}.${++this.#addressCount}`
    this.#run('ip', '-n', name, 'address', 'flush', 'dev', 'eth0')
    this.#run('ip', '-n', name, 'address', 'add', `${address}/24`, 'dev', 'eth0')
    this.#addresses.set(name, address)
    const lines = [...this.#addresses].map(
      ([known, at]) => `${[at, known, ...(this.#aliases.get(known) ?? [])].join(' ')}\n`
    )
    writeFileSync(this.#hostsFile, `127.0.0.1 localhost\n${lines.join('')}`)
  }

  /** Returns the command prefix that runs a program on the host `name`. */
  launcher(name: string): readonly string[] {
    return [...this.nsenter(), 'ip', 'netns', 'exec', name]
  }

  /** Returns the command prefix that runs a program where `/run/netns` lists the hosts. */
  nsenter(): readonly string[] {
    return ['nsenter', '--target', String(this.#holder.pid), '--net', '--mount']
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#holder.stdin?.end()
    if (this.#holder.exitCode === null) await once(this.#holder, 'exit')
  }

  #run(...command: readonly string[]): void {
    const [program = '', ...args] = [...this.nsenter(), ...command]
    execFileSync(program, args, { stdio: ['ignore', 'ignore', 'pipe'] })
  }
}
