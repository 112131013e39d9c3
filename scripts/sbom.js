import { originsOf } from './copied-code.js'

/**
 * A software bill of materials in CycloneDX 1.6. Audit tools cannot find bundled packages in a
 * user's lock file, so they need this list. It has no timestamp or serial number, which keeps the
 * build reproducible.
 */
export function billOfMaterials(manifest, packages) {
  const root = componentOf(manifest)
  const components = packages.map((one) => ({ ...componentOf(one), pedigree: pedigreeOf(one) }))
  const bom = {
    bomFormat: 'CycloneDX',
    specVersion: '1.6',
    version: 1,
    metadata: { component: root },
    components,
    dependencies: [{ ref: root.purl, dependsOn: components.map(({ purl }) => purl) }]
  }
  return `${JSON.stringify(bom, null, 2)}\n`
}

function componentOf({ name, version, license }) {
  if (typeof license !== 'string') throw new Error(`${name} ${version} declares no license`)
  const purl = `${purlOf(name)}@${encodeURIComponent(version)}`
  const licenses = [{ expression: license }]
  return { type: 'library', 'bom-ref': purl, name, version, purl, licenses }
}

/** Copied code has no version and has often been changed, so it is not a component of its own. */
function pedigreeOf(bundled) {
  const ancestors = originsOf(bundled).map((name) => ({
    type: 'library',
    name,
    purl: purlOf(name)
  }))
  return ancestors.length > 0 ? { ancestors } : undefined
}

function purlOf(name) {
  return `pkg:npm/${name.replace('@', '%40')}`
}
