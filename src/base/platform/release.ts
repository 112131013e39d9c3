/**
 * A copy of the version in package.json, which a node cannot read when it is bundled into an app.
 */
export const RELEASE = '0.6.0'
