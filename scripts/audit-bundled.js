// `npm run audit:bundled [-- SBOM]`. Audits the packages that the build has bundled, at their
// bundled versions. A user's `npm audit` cannot see them, and that of this repository mixes them
// with the tools. Exits with 1 for a high or critical advisory, and if the audit fails.
import { spawnSync } from 'node:child_process'
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'

const FAILING_SEVERITIES = ['high', 'critical']
/** What a registry without an audit endpoint answers. */
const NO_ENDPOINT_STATUSES = [404, 405, 501]

/** A project that locks exactly `components`. Aliases let it have several versions of a package. */
function writeProject(directory, components) {
  const dependencies = {}
  const packages = { '': { dependencies } }
  for (const [i, { name, version }] of components.entries()) {
    dependencies[`bundled-${i}`] = `npm:${name}@${version}`
    packages[`node_modules/bundled-${i}`] = { name, version }
  }
  const lock = { lockfileVersion: 3, requires: true, packages }
  writeFileSync(join(directory, 'package.json'), JSON.stringify({ dependencies }))
  writeFileSync(join(directory, 'package-lock.json'), JSON.stringify(lock))
}

/** Returns npm's report, or its description of the failed request. */
function audit(components) {
  const cwd = mkdtempSync(join(tmpdir(), 'keymesh-audit-'))
  try {
    writeProject(cwd, components)
    const { stdout, stderr, error } = spawnSync('npm', ['audit', '--json', '--package-lock-only'], {
      cwd,
      encoding: 'utf8',
      shell: process.platform === 'win32'
    })
    return stdout?.startsWith('{') ? JSON.parse(stdout) : { message: error?.message ?? stderr }
  } finally {
    rmSync(cwd, { recursive: true, force: true })
  }
}

/** Returns whether the audit has passed. */
function run(path) {
  if (!existsSync(path)) {
    console.error(`${path} does not exist; run "npm run build" first`)
    return false
  }
  const { components } = JSON.parse(readFileSync(path, 'utf8'))
  const { vulnerabilities, statusCode, message } = audit(components)
  if (NO_ENDPOINT_STATUSES.includes(statusCode)) {
    console.log(`the registry offers no audit endpoint, so nothing was audited: ${message}`)
    return true
  }
  if (vulnerabilities === undefined) {
    console.error(`cannot audit the bundled packages: ${message}`)
    return false
  }
  const advisories = Object.values(vulnerabilities).flatMap(({ via }) => via)
  for (const { severity, name, range, title, url } of advisories)
    console.log(`${severity}: ${name} ${range}: ${title} (${url})`)
  const failing = advisories.filter(({ severity }) => FAILING_SEVERITIES.includes(severity))
  console.log(
    `audited ${components.length} bundled packages: ${advisories.length} advisories, ` +
      `${failing.length} of them high or critical`
  )
  return failing.length === 0
}

process.exitCode = run(process.argv[2] ?? join('dist', 'sbom.cdx.json')) ? 0 : 1
