import { mkdirSync, readFileSync, rmdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import process from 'node:process'

const VERSION_1_ROOT = '/sys/fs/cgroup/memory'

/**
 * A command prefix that runs a program in a cgroup of `mib` MiB without swap, as a container does.
 * The limit includes the page cache. Needs Linux and root.
 */
export function memoryLimitedLauncher(mib: number): string[] {
  const [, own] = /^\d+:memory:(.+)$/m.exec(readFileSync('/proc/self/cgroup', 'utf8')) ?? []
  // In version 2, a cgroup that has processes cannot limit its children.
  if (own === undefined)
    return ['systemd-run', '-q', '--scope', '-p', `MemoryMax=${mib}M`, '-p', 'MemorySwapMax=0']
  const cgroup = join(VERSION_1_ROOT, own, `keymesh-bench-${process.pid}`)
  mkdirSync(cgroup)
  process.once('exit', () => rmdirSync(cgroup))
  writeFileSync(join(cgroup, 'memory.limit_in_bytes'), `${mib}M`)
  writeFileSync(join(cgroup, 'memory.swappiness'), '0')
  return ['sh', '-c', 'echo $$ > "$0" && exec "$@"', join(cgroup, 'cgroup.procs')]
}
