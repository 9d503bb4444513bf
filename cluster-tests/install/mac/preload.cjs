// Makes Node on Linux report macOS, and fail or behave as it would there. See as-mac.sh.
const fs = require('node:fs')
const { syncBuiltinESMExports } = require('node:module')
const net = require('node:net')
const os = require('node:os')

const O_PATH = 0o10_000_000
const SOCKET_PATH_BYTES_MAX = 103

/** Calls `check` with the arguments of each call. */
function guard(owner, name, check) {
  const original = owner[name]
  owner[name] = function (...args) {
    check(...args)
    return original.apply(this, args)
  }
}

Object.defineProperty(process, 'platform', { value: 'darwin' })
os.platform = () => 'darwin'
os.type = () => 'Darwin'

// Binaries for macOS cannot be loaded here.
const { dlopen } = process
process.dlopen = (module, path) => {
  // An install script only checks that it has one, and otherwise tries to compile it.
  if (process.env.npm_lifecycle_event === 'install' && path.includes('darwin')) process.exit(0)
  // `skein daemon` imports LevelDB before it refuses to run.
  if (!path.includes('classic-level')) throw new Error(`the client must not load ${path}`)
  const name = process.arch === 'x64' ? 'classic-level.node' : 'classic-level.armv8.node'
  dlopen(module, path.replace(/darwin-.*/, `linux-${process.arch}/${name}`))
}

function checkFlags(_path, flags) {
  if (typeof flags === 'number' && (flags & O_PATH) !== 0) throw new Error('macOS has no O_PATH')
}
guard(fs, 'open', checkFlags)
guard(fs, 'openSync', checkFlags)
guard(fs.promises, 'open', checkFlags)

guard(net.Server.prototype, 'listen', (path) => {
  if (typeof path !== 'string') return
  if (path.startsWith('\0') || Buffer.byteLength(path) > SOCKET_PATH_BYTES_MAX)
    throw new Error(`macOS cannot listen on ${path}`)
})

// link(2) follows a symbolic link.
const { link, realpath } = fs.promises
fs.promises.link = async (target, path) => link(await realpath(target, 'buffer'), path)

syncBuiltinESMExports()
