/*
 * Verifies a server's certificate chain at a given time, with the OpenSSL that Node exports. Node
 * itself verifies only at the present time, and reports only the last of a chain's faults.
 */
#include "native.h"
#include <errno.h>
#include <time.h>

/* Node's default. It refuses SHA-1, and RSA keys of less than 2048 bits. */
#define SECURITY_LEVEL 2

/* openssl/x509_vfy.h and related headers, version 1.1.0 and later. */
OPENSSL void *BIO_new_mem_buf(const void *bytes, int length);
OPENSSL int BIO_free(void *input);
OPENSSL void *PEM_read_bio_X509(void *input, void **reused, void *callback, void *data);
OPENSSL void X509_free(void *certificate);
OPENSSL void *OPENSSL_sk_new_null(void);
OPENSSL int OPENSSL_sk_push(void *stack, const void *item);
OPENSSL void *OPENSSL_sk_value(const void *stack, int index);
OPENSSL void OPENSSL_sk_pop_free(void *stack, void (*free_item)(void *));
OPENSSL void *X509_STORE_CTX_new(void);
OPENSSL void X509_STORE_CTX_free(void *context);
OPENSSL int X509_STORE_CTX_init(void *context, void *store, void *leaf, void *untrusted);
OPENSSL void X509_STORE_CTX_set0_trusted_stack(void *context, void *trusted);
OPENSSL int X509_STORE_CTX_set_default(void *context, const char *purpose);
OPENSSL void *X509_STORE_CTX_get0_param(const void *context);
OPENSSL void X509_VERIFY_PARAM_set_time(void *parameters, time_t time);
OPENSSL void X509_VERIFY_PARAM_set_auth_level(void *parameters, int level);
OPENSSL int X509_verify_cert(void *context);

/* Returns a stack of the certificates in a buffer of PEM text, or NULL. */
static void *read_certificates(napi_env env, napi_value value) {
  void *text, *certificate;
  size_t bytes;
  if (napi_get_buffer_info(env, value, &text, &bytes) != napi_ok || bytes > INT32_MAX) return NULL;
  void *input = BIO_new_mem_buf(text, (int)bytes);
  void *stack = input == NULL ? NULL : OPENSSL_sk_new_null();
  while (stack != NULL && (certificate = PEM_read_bio_X509(input, NULL, NULL, NULL)) != NULL)
    if (OPENSSL_sk_push(stack, certificate) <= 0) X509_free(certificate);
  BIO_free(input);
  return stack;
}

static bool verify(void *context, void *chain, void *authorities, time_t time) {
  if (X509_STORE_CTX_init(context, NULL, OPENSSL_sk_value(chain, 0), chain) != 1) return false;
  if (X509_STORE_CTX_set_default(context, "ssl_server") != 1) return false;
  X509_STORE_CTX_set0_trusted_stack(context, authorities);
  X509_VERIFY_PARAM_set_time(X509_STORE_CTX_get0_param(context), time);
  X509_VERIFY_PARAM_set_auth_level(X509_STORE_CTX_get0_param(context), SECURITY_LEVEL);
  return X509_verify_cert(context) == 1;
}

/* isChainValid(chain, authorities, seconds): the chain starts with the leaf, whose name is not checked */
napi_value js_is_chain_valid(napi_env env, napi_callback_info info) {
  napi_value arguments[3], result;
  int64_t seconds;
  if (!read_arguments(env, info, 3, arguments)) return NULL;
  if (napi_get_value_int64(env, arguments[2], &seconds) != napi_ok) return throw_errno(env, EINVAL, "isChainValid");
  if (X509_verify_cert == NULL) return throw_errno(env, ENOSYS, "isChainValid");
  void *chain = read_certificates(env, arguments[0]), *authorities = read_certificates(env, arguments[1]);
  void *context = X509_STORE_CTX_new();
  bool is_valid = chain && authorities && context && verify(context, chain, authorities, (time_t)seconds);
  X509_STORE_CTX_free(context);
  OPENSSL_sk_pop_free(chain, X509_free);
  OPENSSL_sk_pop_free(authorities, X509_free);
  ERR_clear_error();
  return napi_get_boolean(env, is_valid, &result) == napi_ok ? result : NULL;
}
