import { execFile } from 'node:child_process'
import { cpSync, mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { basename, join } from 'node:path'
import { promisify } from 'node:util'
import { afterAll, expect, test } from 'vitest'

// Performs the first stage of the Dockerfile and the copies of the second, without Docker.

const run = promisify(execFile)
const DOCKERFILE = readFileSync('cluster/deploy/Dockerfile', 'utf8').replaceAll('\\\n', '')
const TIMEOUT_MS = 15 * 60_000

const directory = mkdtempSync(join(tmpdir(), 'keymesh-image-'))
afterAll(() => rmSync(directory, { recursive: true, force: true }), TIMEOUT_MS)

/** Returns the directory `/archive` of the first stage, and the command of the image. */
async function buildImage(source: string): Promise<{ archive: string; command: string }> {
  const [archive, image] = [`${source}-archive`, `${source}-image`]
  const moved = DOCKERFILE.replaceAll(' /archive', ` ${archive}`).replaceAll('/source', source)
  await run('sh', ['-c', /^RUN (.+)$/m.exec(moved)?.[1] ?? 'false'], { cwd: source })
  for (const [, paths = '', target = ''] of moved.matchAll(/^COPY --from=archive (.+) (\S+)$/gm)) {
    for (const path of paths.split(' '))
      cpSync(path, join(image, target === './' ? basename(path) : target), { recursive: true })
  }
  return { archive, command: join(image, 'bin', 'keymesh') }
}

test('the image builds from a clone, and from an archive', { timeout: TIMEOUT_MS }, async () => {
  const clone = join(directory, 'clone')
  for (const name of readFileSync('.dockerignore', 'utf8').match(/(?<=^!).+/gm) ?? [])
    cpSync(name, join(clone, name), { recursive: true })
  const fromClone = await buildImage(clone)
  const { version } = JSON.parse(readFileSync('package.json', 'utf8'))
  for (const { command } of [fromClone, await buildImage(fromClone.archive)])
    expect((await run(command, ['--version'])).stdout).toContain(version)
})
