import { execFile } from 'node:child_process'
import { existsSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { promisify } from 'node:util'

const CACHE = resolve(import.meta.dirname, '../../../node_modules/.cache/conda-nodejs')

/** The oldest Node.js 26 that is tested. */
export const OLDEST_NODE = '26.1.0'
/** A release that package.json does not allow. */
export const UNSUPPORTED_NODE = '24.16.0'

/** Installs conda-forge's build of this version unless it is cached, and returns its executable. */
export async function installNode(version: string): Promise<string> {
  const prefix = join(CACHE, version)
  const node = join(prefix, 'bin', 'node')
  const args = ['create', '-qy', '-p', prefix, '--override-channels', '-c', 'conda-forge']
  if (!existsSync(node)) await promisify(execFile)('micromamba', [...args, `nodejs=${version}`])
  return node
}
