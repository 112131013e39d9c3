import { type ChildProcess, execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, mkdirSync, readdirSync, readFileSync, rmdirSync } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'
import type { Hosts } from '../deployment/hosts.ts'

const run = promisify(execFile)
const PATH = 'PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin'
/** Moves the shell into each cgroup before `--`, and then executes the rest. */
const ENTER_CGROUPS =
  'while [ "$1" != -- ]; do echo $$ > "$1/cgroup.procs"; shift; done; shift; exec "$@"'

/** A booted copy of a root file system, on one of the `Hosts`. It needs root and systemd-nspawn. */
export class Container implements AsyncDisposable {
  readonly booted: Promise<void>
  readonly #nspawn: ChildProcess
  readonly #cgroups: readonly string[]

  constructor(root: string, hosts: Hosts, name: string) {
    // An init that shared its cgroup would take the services of the others for its own.
    this.#cgroups = ownCgroups().map((own) => join(own, `keymesh-test-${process.pid}-${name}`))
    for (const cgroup of this.#cgroups) mkdirSync(cgroup)
    const nspawn = [
      ...['systemd-nspawn', '--boot', '--register=no', '--keep-unit', '--console=read-only'],
      ...[`--directory=${root}`, '--volatile=overlay', `--machine=${name}`],
      `--network-namespace-path=/run/netns/${name}`
    ]
    const args = ['-c', ENTER_CGROUPS, 'sh', ...this.#cgroups, '--', ...hosts.nsenter(), ...nspawn]
    this.#nspawn = spawn('sh', args, { stdio: ['ignore', 'pipe', 'pipe'] })
    this.booted = untilBooted(this.#nspawn)
  }

  /** Runs `script` as root in its home, and returns its output. Any failed command rejects. */
  async shell(script: string): Promise<string> {
    const { pid } = this.#nspawn
    const init = readFileSync(`/proc/${pid}/task/${pid}/children`, 'utf8').trim()
    const bash = ['bash', '-ec', `cd\n${script}`]
    const args = ['--target', init, '--all', 'env', '-i', 'HOME=/root', PATH, ...bash]
    return (await run('nsenter', args)).stdout
  }

  async [Symbol.asyncDispose](): Promise<void> {
    if (this.#nspawn.kill('SIGTERM')) await once(this.#nspawn, 'exit')
    for (const cgroup of this.#cgroups) removeCgroup(cgroup)
  }
}

function untilBooted(nspawn: ChildProcess): Promise<void> {
  let output = ''
  return new Promise((resolve, reject) => {
    nspawn.once('close', (code) => reject(new Error(`the boot ended with ${code}: ${output}`)))
    for (const stream of [nspawn.stdout, nspawn.stderr]) {
      stream?.on('data', (chunk) => {
        output += chunk
        if (/Reached target .*multi-user/.test(output)) resolve()
      })
    }
  })
}

/** The cgroups of this process in the hierarchies in which systemd tracks its services. */
function ownCgroups(): string[] {
  const root = '/sys/fs/cgroup'
  const unified = existsSync(join(root, 'cgroup.controllers')) ? root : join(root, 'unified')
  const lines = readFileSync('/proc/self/cgroup', 'utf8').matchAll(/^\d+:(name=systemd|):(.+)$/gm)
  return Array.from(lines, ([, name, path = '']) => join(name ? `${root}/systemd` : unified, path))
}

function removeCgroup(cgroup: string): void {
  for (const entry of readdirSync(cgroup, { withFileTypes: true }))
    if (entry.isDirectory()) removeCgroup(join(cgroup, entry.name))
  rmdirSync(cgroup)
}
