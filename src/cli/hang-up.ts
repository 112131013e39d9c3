import { fstatSync, readFileSync } from 'node:fs'
import process from 'node:process'
import { isatty } from 'node:tty'

const SIGHUP_BIT = 1n

/**
 * Whether this process was started with SIGHUP ignored, as `nohup` does. Node.js resets all signal
 * dispositions at start-up, so the answer is inferred from `$_`, where shells record the program
 * they ran, and from the signals that the parent ignores. bin/keymesh.js imports this by name.
 */
export function ignoresHangUp(): boolean {
  const program = process.env._ ?? ''
  if (/(^|\/)nohup$/.test(program) || parentIgnoresHangUp()) return true
  if (process.platform === 'win32' || /(^|\/)(node|npx|keymesh(\.js)?)$/.test(program)) return false
  // dash does not set `$_`, so assume `nohup` if the output goes to a file or to /dev/null.
  const stdout = fstatSync(1)
  return !usesTerminal() && (stdout.isFile() || stdout.isCharacterDevice())
}

/**
 * A node also ignores SIGHUP if it has no terminal: some shells do not set `$_`, but `nohup` always
 * redirects the standard streams away from the terminal. bin/keymesh.js imports this by name.
 */
export function nodeIgnoresHangUp(): boolean {
  return ignoresHangUp() || !usesTerminal()
}

const usesTerminal = (): boolean => [0, 1, 2].some((descriptor) => isatty(descriptor))

/** Always false on systems without /proc. */
function parentIgnoresHangUp(): boolean {
  try {
    const status = readFileSync(`/proc/${process.ppid}/status`, 'utf8')
    const ignored = /^SigIgn:\s*([0-9a-f]+)$/m.exec(status)?.[1] ?? '0'
    return (BigInt(`0x${ignored}`) & SIGHUP_BIT) !== 0n
  } catch {
    return false
  }
}
