/** Whether an image's architecture is WebAssembly, which runs on any processor. */
export function isWasmArchitecture(architecture: string | undefined): boolean {
  return /^wasm(32)?$/i.test(architecture ?? '')
}
