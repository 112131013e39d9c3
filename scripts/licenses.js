import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { vendoredNotices } from './copied-code.js'

const PREFACE = `KeyMesh includes code of the packages below. Those that offer Apache-2.0 and have no text
of their own are used under that license, whose text is in the file LICENSE of KeyMesh.`

/** The licenses of the bundled packages require their notices to accompany the code. */
export function licenseNotices(packages) {
  const notices = packages.map(({ name, version, license, directory, files }) => {
    const read = (file) => readFileSync(join(directory, file), 'utf8')
    const texts = readdirSync(directory).filter((file) => /^(licen[sc]e|notice)/i.test(file))
    const vendored = vendoredNotices({ directory, files })
    return [`${name} ${version} (${license})`, ...texts.map(read), ...vendored].join('\n\n')
  })
  return [PREFACE, ...notices].join(`\n\n${'-'.repeat(80)}\n\n`)
}
