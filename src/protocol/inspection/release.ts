/** The version in package.json. A node cannot read that file once an application has bundled it. */
export const RELEASE = '0.1.0'
