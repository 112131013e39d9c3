/** The version of Redis whose commands KeyMesh implements. Clients choose features by it. */
export const REDIS_VERSION = '7.2.0'
export const REDIS_VERSION_NUMBER = 0x07_02_00
