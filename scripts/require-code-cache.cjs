// Preloaded into a newly built executable, to make it fail if V8 rejects a code cache.
const vm = require('node:vm')

vm.Script = class extends vm.Script {
  constructor(source, options) {
    super(source, options)
    if (this.cachedDataRejected !== false) {
      throw new Error(`V8 did not accept the code cache of ${options.filename}`)
    }
  }
}
