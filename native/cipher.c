/*
 * ChaCha20-Poly1305 for the mesh's Noise messages, in place, with the OpenSSL that Node exports.
 * `node:crypto` creates a cipher object and several buffers for each message, which costs more than
 * encrypting a small one. Nothing depends on the layout of OpenSSL's structures.
 */
#include "native.h"
#include <errno.h>
#include <limits.h>

#define KEY_BYTES 32
#define NONCE_BYTES 12
#define TAG_BYTES 16

/* openssl/evp.h, version 1.1.0 and later. */
#define EVP_CTRL_AEAD_GET_TAG 0x10
#define EVP_CTRL_AEAD_SET_TAG 0x11
OPENSSL const void *EVP_chacha20_poly1305(void);
OPENSSL void *EVP_CIPHER_CTX_new(void);
OPENSSL void EVP_CIPHER_CTX_free(void *context);
OPENSSL int EVP_CIPHER_CTX_ctrl(void *context, int type, int length, void *data);
OPENSSL int EVP_CipherInit_ex(void *context, const void *cipher, void *engine, const uint8_t *key,
                              const uint8_t *nonce, int encrypts);
OPENSSL int EVP_CipherUpdate(void *context, uint8_t *output, int *written, const uint8_t *input, int bytes);
OPENSSL int EVP_CipherFinal_ex(void *context, uint8_t *output, int *written);

static bool view_bytes(napi_env env, napi_value value, uint8_t **data, size_t *bytes) {
  napi_typedarray_type type;
  return napi_get_typedarray_info(env, value, &type, bytes, (void **)data, NULL, NULL) == napi_ok &&
         type == napi_uint8_array;
}

static void free_context(napi_env env, void *context, void *hint) {
  (void)env;
  (void)hint;
  EVP_CIPHER_CTX_free(context);
}

/* createCipher(key): a handle, or undefined if this Node does not export the cipher */
napi_value js_create_cipher(napi_env env, napi_callback_info info) {
  napi_value argument, handle;
  uint8_t *key;
  size_t bytes;
  if (!read_arguments(env, info, 1, &argument)) return NULL;
  if (!view_bytes(env, argument, &key, &bytes) || bytes != KEY_BYTES) return throw_errno(env, EINVAL, "createCipher");
  if (EVP_chacha20_poly1305 == NULL || EVP_CipherInit_ex == NULL) return NULL;
  void *context = EVP_CIPHER_CTX_new();
  if (context == NULL) return throw_errno(env, ENOMEM, "createCipher");
  if (EVP_CipherInit_ex(context, EVP_chacha20_poly1305(), NULL, key, NULL, 1) == 1 &&
      napi_create_external(env, context, free_context, NULL, &handle) == napi_ok)
    return handle;
  EVP_CIPHER_CTX_free(context);
  ERR_clear_error();
  return NULL;
}

/* The tag follows the `bytes` of text. The nonce is four zero bytes and a little-endian counter. */
static bool transform(void *context, uint32_t counter, uint8_t *text, int bytes, bool encrypts) {
  uint8_t nonce[NONCE_BYTES] = {0}, *tag = text + bytes;
  int written;
  for (int i = 0; i < 4; i++) nonce[4 + i] = (uint8_t)(counter >> 8 * i);
  return EVP_CipherInit_ex(context, NULL, NULL, NULL, nonce, encrypts) == 1 &&
         (encrypts || EVP_CIPHER_CTX_ctrl(context, EVP_CTRL_AEAD_SET_TAG, TAG_BYTES, tag) == 1) &&
         EVP_CipherUpdate(context, text, &written, text, bytes) == 1 && written == bytes &&
         EVP_CipherFinal_ex(context, tag, &written) == 1 &&
         (!encrypts || EVP_CIPHER_CTX_ctrl(context, EVP_CTRL_AEAD_GET_TAG, TAG_BYTES, tag) == 1);
}

static napi_value apply(napi_env env, napi_callback_info info, bool encrypts, const char *name) {
  napi_value arguments[3];
  void *context;
  uint32_t counter;
  uint8_t *message;
  size_t bytes;
  if (!read_arguments(env, info, 3, arguments)) return NULL;
  if (napi_get_value_external(env, arguments[0], &context) != napi_ok ||
      napi_get_value_uint32(env, arguments[1], &counter) != napi_ok ||
      !view_bytes(env, arguments[2], &message, &bytes) || bytes < TAG_BYTES || bytes > INT_MAX)
    return throw_errno(env, EINVAL, name);
  if (transform(context, counter, message, (int)(bytes - TAG_BYTES), encrypts)) return NULL;
  /* Node would otherwise report this error in its next call of OpenSSL. */
  ERR_clear_error();
  return throw_errno(env, EBADMSG, name);
}

/* encrypt(handle, counter, message): encrypts all but the last 16 bytes, and writes the tag there */
napi_value js_encrypt(napi_env env, napi_callback_info info) { return apply(env, info, true, "encrypt"); }

/* decrypt(handle, counter, message): the reverse; throws EBADMSG if the tag does not match */
napi_value js_decrypt(napi_env env, napi_callback_info info) { return apply(env, info, false, "decrypt"); }
