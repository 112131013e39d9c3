import { readFileSync } from 'node:fs'
import { join } from 'node:path'

const PACKAGE_DIRECTORY = /^.*node_modules\/(?:@[^/]+\/)?[^/]+/

/**
 * The packages that have contributed bytes to the output of these esbuild results. A version that
 * npm has installed in several places appears once.
 */
export function bundledPackages(results) {
  const directories = results
    .flatMap(({ metafile }) => Object.values(metafile.outputs))
    .flatMap(({ inputs }) => Object.entries(inputs))
    .filter(([, { bytesInOutput }]) => bytesInOutput > 0)
    .flatMap(([file]) => PACKAGE_DIRECTORY.exec(file)?.[0] ?? [])
  const packages = new Map()
  for (const directory of new Set(directories)) {
    const manifest = readFileSync(join(directory, 'package.json'), 'utf8')
    const { name, version, license } = JSON.parse(manifest)
    packages.set(`${name} ${version}`, { name, version, license, directory })
  }
  return [...packages.keys()].sort().map((id) => packages.get(id))
}
