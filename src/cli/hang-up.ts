import { fstatSync, readFileSync } from 'node:fs'
import process from 'node:process'
import { isatty } from 'node:tty'

const SIGHUP_BIT = 1n

/**
 * Whether this process was started with SIGHUP ignored, as by `nohup`. Node.js resets all signal
 * dispositions at start-up, so this can only be inferred. The evidence is `$_` (the program that
 * the shell ran) and the signals that the parent ignores. Also used by bin/keymesh.js.
 */
export function ignoresHangUp(): boolean {
  const program = process.env._ ?? ''
  if (/(^|\/)nohup$/.test(program) || parentIgnoresHangUp()) return true
  if (process.platform === 'win32' || /(^|\/)(node|npx|keymesh(\.js)?)$/.test(program)) return false
  // The dash shell does not set `$_`. Assume `nohup` if the output goes to a file or /dev/null.
  const stdout = fstatSync(1)
  return !usesTerminal() && (stdout.isFile() || stdout.isCharacterDevice())
}

/**
 * Whether a KeyMesh node should ignore SIGHUP. A node without a terminal always ignores it, because
 * `ignoresHangUp` cannot detect every use of `nohup`. Also used by bin/keymesh.js.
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
