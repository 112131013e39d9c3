import { readFileSync } from 'node:fs'
import { join } from 'node:path'

const PACKAGE_DIRECTORY = /^.*node_modules\/(?:@[^/]+\/)?[^/]+/

/**
 * The packages that have contributed bytes to the output of these esbuild results. A version that
 * npm has installed in several places appears once. Its `files` are those that were bundled.
 */
export function bundledPackages(results) {
  const paths = results
    .flatMap(({ metafile }) => Object.values(metafile.outputs))
    .flatMap(({ inputs }) => Object.entries(inputs))
    .filter(([, { bytesInOutput }]) => bytesInOutput > 0)
    .map(([path]) => path)
  const packages = new Map()
  for (const path of [...new Set(paths)].sort()) {
    const directory = PACKAGE_DIRECTORY.exec(path)?.[0]
    if (directory === undefined) continue
    const manifest = readFileSync(join(directory, 'package.json'), 'utf8')
    const { name, version, license } = JSON.parse(manifest)
    const id = `${name} ${version}`
    const files = new Set(packages.get(id)?.files).add(path.slice(directory.length + 1))
    packages.set(id, { name, version, license, directory, files: [...files] })
  }
  return [...packages.keys()].sort().map((id) => packages.get(id))
}
