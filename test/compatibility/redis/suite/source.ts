import { spawnSync } from 'node:child_process'
import { cpSync, existsSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { UserError } from '../../../../cluster/arguments.ts'

const APT_SOURCE =
  'deb-src [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] ' +
  'http://deb.debian.org/debian bookworm main\n'

/** Unpacks Debian's source package `redis`. It leaves the system's apt configuration alone. */
export function downloadSource(directory: string): string {
  mkdirSync(join(directory, 'lists', 'partial'), { recursive: true })
  writeFileSync(join(directory, 'sources.list'), APT_SOURCE)
  const run = (program: string, ...args: string[]): void => {
    const { status, stderr, error } = spawnSync(program, args, { cwd: directory, encoding: 'utf8' })
    if (status === 0) return
    throw new UserError(
      `cannot download the source of Redis; pass --source DIR\n${error ?? stderr}`
    )
  }
  const settings = [
    `Dir::Etc::SourceList=${directory}/sources.list`,
    'Dir::Etc::SourceParts=-',
    `Dir::State::Lists=${directory}/lists`,
    `Dir::Cache=${directory}`
  ].flatMap((setting) => ['-o', setting])
  run('apt-get', ...settings, 'update')
  run('apt-get', ...settings, 'source', '--download-only', 'redis')
  const archive = readdirSync(directory).find((name) => name.includes('.orig.tar.')) ?? ''
  run('tar', '--strip-components=1', '-xf', archive)
  return directory
}

/** Copies the suite, because it writes into its own folder. Returns the version of Redis. */
export function copySuite(source: string, target: string): string {
  for (const file of ['tests/test_helper.tcl', 'src/version.h']) {
    if (existsSync(join(source, file))) continue
    throw new UserError(`${source} is not the source of Redis: it has no ${file}`)
  }
  cpSync(join(source, 'tests'), join(target, 'tests'), { recursive: true })
  return /\d+\.\d+\.\d+/.exec(readFileSync(join(source, 'src/version.h'), 'utf8'))?.[0] ?? 'unknown'
}
