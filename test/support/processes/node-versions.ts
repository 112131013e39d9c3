import { execFile } from 'node:child_process'
import { existsSync, mkdirSync, writeFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { promisify } from 'node:util'

const CACHE = resolve(import.meta.dirname, '../../../node_modules/.cache/keymesh')

/** The supported versions beside that of `npm ci`. The first is the oldest that works. */
export const OTHER_NODE_VERSIONS = ['22.12.0', '24.21.0'] as const

/** Installs a version of Node.js from npm unless it is cached, and returns the executable. */
export async function installNode(version: string): Promise<string> {
  const directory = join(CACHE, `node-${version}`)
  const program = join(directory, 'node_modules', 'node', 'bin', 'node')
  if (!existsSync(program)) {
    mkdirSync(directory, { recursive: true })
    writeFileSync(join(directory, 'package.json'), '{}')
    await promisify(execFile)('npm', ['install', '--no-save', `node@${version}`], {
      cwd: directory
    })
  }
  return program
}
