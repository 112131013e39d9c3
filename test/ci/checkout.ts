import { spawnSync } from 'node:child_process'
import type { Checkout } from './schedule.ts'

/** `directory` may lack the commit `base`, or the whole git history. */
export function openCheckout(directory: string, base: string | undefined): Checkout {
  const git = (...args: string[]): string | undefined => {
    const { status, stdout } = spawnSync('git', args, { cwd: directory, encoding: 'utf8' })
    return status === 0 ? stdout.trim() : undefined
  }
  const seconds = Number(git('log', '-1', '--format=%ct') ?? Date.now() / 1_000)
  // Without a base, the last day of work stands for the change.
  const start = base || git('rev-list', '-1', `--before=@${seconds - 24 * 3_600}`, 'HEAD')
  return {
    commit: git('rev-parse', '--verify', 'HEAD'),
    base: start ? git('rev-parse', '--verify', '--end-of-options', `${start}^{commit}`) : undefined,
    offset: Math.floor(seconds / 3_600),
    changesSince: (commit = start) => {
      if (!commit) return undefined
      const flags = ['--name-only', '--no-renames', '-z', '--end-of-options']
      const changed = git('diff', ...flags, commit, '--')
      const untracked = git('ls-files', '--others', '--exclude-standard', '-z') ?? ''
      return changed === undefined ? undefined : (changed + untracked).split('\0').slice(0, -1)
    }
  }
}
