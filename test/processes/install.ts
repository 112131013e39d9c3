import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { promisify } from 'node:util'

const run = promisify(execFile)

/** Has npm install the packed package and `others` into `project`, as a user would. */
export async function installPacked(
  project: string,
  others: readonly string[] = []
): Promise<void> {
  // Skip the scripts: a build would empty `dist`, which other tests are using.
  const pack = ['pack', '--ignore-scripts', '--silent', '--pack-destination', project]
  const tarball = join(project, (await run('npm', pack)).stdout.trim())
  const flags = ['--ignore-scripts', '--prefer-offline', '--no-audit', '--no-fund']
  await run('npm', ['install', ...flags, tarball, ...others], { cwd: project })
}
