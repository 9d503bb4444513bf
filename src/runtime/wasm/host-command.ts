/** The first argument that makes the single executable run the script of `host-script.ts`. */
export const WASM_HOST_COMMAND = 'host-wasm'
