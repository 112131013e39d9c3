import { readdirSync, readFileSync } from 'node:fs'
import { platform } from 'node:process'

/** /proc reports CPU time in units of 10 ms, regardless of the kernel's tick rate. */
const MICROS_PER_TICK = 10_000
const BYTES_PER_PAGE = 4_096

/** Total CPU time of all threads of a process; undefined outside Linux. */
export function cpuMicros(pid: number): number | undefined {
  if (platform !== 'linux') return undefined
  const fields = statFields(pid)
  return (Number(fields[11]) + Number(fields[12])) * MICROS_PER_TICK
}

/** Like `cpuMicros`, but not rounded to 10 ms, and without threads that have ended. Needs Linux. */
export function exactCpuMicros(pid: number): number {
  const nanosOf = (thread: string): number =>
    Number.parseInt(readFileSync(`/proc/${pid}/task/${thread}/schedstat`, 'utf8'), 10)
  return readdirSync(`/proc/${pid}/task`).reduce((sum, thread) => sum + nanosOf(thread), 0) / 1_000
}

/** The CPU time of the children of this process that have exited. Needs Linux. */
export function childrenMicros(): number {
  const fields = statFields('self')
  return (Number(fields[13]) + Number(fields[14])) * MICROS_PER_TICK
}

/** The CPU time of a process's main thread. Needs Linux. */
export function mainThreadMicros(pid: number): number {
  const fields = statFields(`${pid}/task/${pid}`)
  return (Number(fields[11]) + Number(fields[12])) * MICROS_PER_TICK
}

/** Resident memory of a process in bytes; undefined outside Linux. */
export function residentBytes(pid: number): number | undefined {
  if (platform !== 'linux') return undefined
  return Number(statFields(pid)[21]) * BYTES_PER_PAGE
}

/** The bytes that a process has caused to be written to disk; undefined outside Linux. */
export function writtenBytes(pid: number): number | undefined {
  if (platform !== 'linux') return undefined
  return counter(`/proc/${pid}/io`, 'write_bytes')
}

/** The bytes that a process has caused to be read from disk. Needs Linux. */
export function readBytes(pid: number): number {
  return counter(`/proc/${pid}/io`, 'read_bytes')
}

/** The bytes that have been written to all disks of the machine. Needs Linux. */
export function machineWrittenBytes(): number {
  return 1_024 * counter('/proc/vmstat', 'pgpgout')
}

/** The resident memory of a process without its mapped files, in bytes. Needs Linux. */
export function privateBytes(pid: number): number {
  return 1_024 * counter(`/proc/${pid}/status`, 'RssAnon')
}

/** The sum of a counter over processes; NaN if the counter is not available. */
export function total(pids: readonly number[], of: (pid: number) => number | undefined): number {
  return pids.reduce((sum, pid) => sum + (of(pid) ?? Number.NaN), 0)
}

function counter(file: string, name: string): number {
  return Number(new RegExp(`^${name}:?\\s+(\\d+)`, 'm').exec(readFileSync(file, 'utf8'))?.[1])
}

/** The fields after the program name, which may itself contain spaces and parentheses. */
function statFields(pid: number | string): string[] {
  const text = readFileSync(`/proc/${pid}/stat`, 'utf8')
  return text.slice(text.lastIndexOf(') ') + 2).split(' ')
}
