// Tests that boot kernels of their own.
import all from './ava.config.js'

const names = [
  'guest/guest',
  'ipvs/ipvs',
  'ipvs/ipvs-conformance',
  'shares/shares',
  'wireguard/wireguard',
]
const isLong = (file) => /(wireguard|ipvs-conformance)\.test\.ts$/.test(file)

export default {
  ...all,
  files: names.map((name) => `cluster-tests/${name}.test.ts`),
  // A guest has a world of its own, and an emulated one a single thread. The longest come first.
  serial: false,
  concurrency: 2,
  sortTestFiles: (one, other) => Number(isLong(other)) - Number(isLong(one)),
}
