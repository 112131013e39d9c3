export { cbor } from './codec.ts'
