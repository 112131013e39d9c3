import { type ChildProcess, execFileSync, spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import process from 'node:process'
import { fileURLToPath } from 'node:url'

// A torture run uses its own Linux namespaces if possible, so that its processes, networks and
// mounts disappear even if it is killed.

const NAMESPACE_FLAGS = ['--net', '--mount', '--pid', '--fork', '--kill-child', '--mount-proc']
/** Lets an unprivileged user act as root in a user namespace, if the system allows that. */
const AS_ROOT = ['--user', '--map-root-user']
const ISOLATED = 'TORTURE_INSIDE'

/** True in the process that `runIsolated` starts. */
export const isIsolated = process.env[ISOLATED] !== undefined

/** Returns the flags with which `unshare` works on this system, or undefined if none do. */
export function findUnshareFlags(): readonly string[] | undefined {
  return [NAMESPACE_FLAGS, [...AS_ROOT, ...NAMESPACE_FLAGS]].find((flags) => {
    const probe = 'ip link add hub type bridge && mount -t tmpfs none /run'
    return spawnSync('unshare', [...flags, 'sh', '-c', probe], { stdio: 'ignore' }).status === 0
  })
}

/** Runs `program` in new namespaces and returns its exit code. */
export async function runIsolated(
  flags: readonly string[],
  program: URL,
  args: readonly string[]
): Promise<number> {
  const line = [process.execPath, '--no-warnings', fileURLToPath(program), ...args]
  const child = spawn('unshare', [...flags, ...line], {
    stdio: ['ignore', 'inherit', 'inherit', 'ipc'],
    env: { ...process.env, [ISOLATED]: '1' }
  })
  forwardSignals(child)
  const [code] = (await once(child, 'exit')) as [number | null]
  return code ?? 1
}

/** `unshare` does not forward signals, so the parent closes the IPC channel instead. */
function forwardSignals(child: ChildProcess): void {
  for (const signal of ['SIGINT', 'SIGTERM'] as const) {
    process.on(signal, () => {
      if (child.connected) child.disconnect()
    })
  }
}

/** Enables loopback and shuts this process down when the IPC channel closes. */
export function setUpIsolation(): void {
  execFileSync('ip', ['link', 'set', 'lo', 'up'])
  process.channel?.unref()
  process.once('disconnect', () => process.kill(process.pid, 'SIGTERM'))
}
