/** The part of the YAML library that the page needs. It is a separate chunk, loaded on demand. */
export { stringify } from 'yaml'
