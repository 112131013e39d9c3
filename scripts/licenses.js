import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'

const PREFACE = `KeyMesh includes code of the packages below. Those that offer Apache-2.0 and have no text
of their own are used under that license, whose text is in the file LICENSE of KeyMesh.`

/** The licenses of the bundled packages require their notices to accompany the code. */
export function licenseNotices(inputs) {
  const packageOf = (file) => /^.*node_modules\/(?:@[^/]+\/)?[^/]+/.exec(file)?.[0] ?? []
  const notices = [...new Set(inputs.flatMap(packageOf))].sort().map((directory) => {
    const read = (file) => readFileSync(join(directory, file), 'utf8')
    const { name, version, license } = JSON.parse(read('package.json'))
    const texts = readdirSync(directory).filter((file) => /^(licen[sc]e|notice)/i.test(file))
    return [`${name} ${version} (${license})`, ...texts.map(read)].join('\n\n')
  })
  return [PREFACE, ...new Set(notices)].join(`\n\n${'-'.repeat(80)}\n\n`)
}
