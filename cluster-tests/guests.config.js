// Tests that boot a guest kernel.
import all from './ava.config.js'
import { LONG_TAG } from './on-demand.config.js'

const names = [
  'guest/guest',
  'ipvs/ipvs',
  'ipvs/ipvs-conformance',
  'shares/shares',
  'wireguard/wireguard',
]
const isLong = (file) => /(wireguard|ipvs)\.test\.ts$/.test(file)

export default {
  ...all,
  files: names.map((name) => `cluster-tests/${name}.test.ts`),
  match: [`!*${LONG_TAG}*`],
  // Guests are isolated from each other and an emulated guest uses one thread, so two can run at
  // once. The longest files start first.
  serial: false,
  concurrency: 2,
  sortTestFiles: (a, b) => Number(isLong(b)) - Number(isLong(a)),
}
