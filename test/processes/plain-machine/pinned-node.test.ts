import { execFileSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { expect, test } from 'vitest'

// `npm ci` must work on a plain Debian 12. readme.long.test.ts runs it there.

interface Locked {
  readonly version?: string
  readonly integrity?: string
  readonly hasInstallScript?: true
  readonly bin?: Readonly<Record<string, string>>
  readonly os?: string
  readonly cpu?: string
  readonly dev?: true
}

const { packages } = JSON.parse(readFileSync('package-lock.json', 'utf8'))

test('the lock file has the checksum of one version of Node.js for each platform', () => {
  const nodes = Object.values<Locked>(packages).filter(({ bin }) => bin?.node !== undefined)
  const platforms = ['darwin arm64', 'darwin x64', 'linux arm64', 'linux x64', 'win32 x64']
  expect(nodes.map(({ os, cpu }) => `${os} ${cpu}`).sort()).toEqual(platforms)
  expect(new Set(nodes.map(({ version }) => version)).size).toBe(1)
  for (const { integrity, dev, hasInstallScript } of nodes) {
    expect(integrity).toMatch(/^sha512-/)
    // A script could download what the checksum does not cover.
    expect({ dev, hasInstallScript }).toEqual({ dev: true })
  }
})

test.runIf(process.platform === 'linux')('that Node.js needs no library that 20 does not', () => {
  const program = `node_modules/node-linux-${process.arch}/bin/node`
  const libraries = execFileSync('ldd', [program], { encoding: 'utf8' }).match(
    /^\s*lib\S+(?=\.so)/gm
  )
  const usual = ['libc', 'libdl', 'libgcc_s', 'libm', 'libpthread', 'libstdc++']
  expect(libraries?.map((name) => name.trim()).filter((name) => !usual.includes(name))).toEqual([])
})
