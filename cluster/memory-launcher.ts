import { reservedCodeBytes } from '../src/base/platform/memory-limit.ts'

/**
 * A command prefix with which Linux refuses a process of this Node.js more than `bytes` of private
 * writable memory, apart from the space that it reserves for code.
 */
export function memoryLauncher(bytes: number): string[] {
  const reserved = process.platform === 'linux' ? reservedCodeBytes() : 0
  return ['prlimit', `--data=${bytes + reserved}`, '--core=0']
}
