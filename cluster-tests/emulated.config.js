// Tests in guests that are too long for CI.
import guests from './guests.config.js'

const names = ['ipvs-daemons/ipvs-daemons', 'ipvs/ipvs-qemu']

export default {
  ...guests,
  match: ['*'],
  files: names.map((name) => `cluster-tests/${name}.test.ts`),
}
