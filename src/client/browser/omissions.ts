// Replaces the modules that only nodes and the command line need in the browser build.

export const INTERNAL_CODECS = {}

export const INTERNAL_CALLS = {}

export const readViewHealth = () => ({})
