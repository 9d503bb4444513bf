// Runs after a build script has failed, and keeps the failure. On Windows, which has no `sh`, it
// says what to do. It is plain JavaScript so that any release of Node can run it.
if (process.platform === 'win32') {
  process.stderr.write(
    'skein: on Windows, Skein runs only in WSL. Run "wsl --install", and build Skein there; ' +
      'see docs/start/install.md\n',
  )
}
process.exitCode = 1
