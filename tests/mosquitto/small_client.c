// An mbedTLS client that fails at a record above the size of its buffer, as a microcontroller does.
//   small_client PORT CA_FILE BUFFER_BYTES MAX_FRAGMENT_LENGTH_CODE RESPONSE_BYTES <request >response

#include <mbedtls/net_sockets.h>
#include <mbedtls/ssl.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/random.h>
#include <unistd.h>

#define CHECK(call) check(call, #call)

static size_t buffer_bytes;

static int check(int result, const char *call) {
    if (result < 0) {
        fprintf(stderr, "%s returned -%#x\n", call, -result);
        exit(1);
    }
    return result;
}

static int fill_random(void *, unsigned char *bytes, size_t len) {
    return getrandom(bytes, len, 0) != (ssize_t)len;
}

// mbedTLS asks for the 5 bytes of a header, and then for the whole rest of the record.
static int receive(void *socket, unsigned char *bytes, size_t len) {
    if (5 + len > buffer_bytes) {
        fprintf(stderr, "a record has %zu bytes\n", 5 + len);
        exit(1);
    }
    return mbedtls_net_recv(socket, bytes, len);
}

int main(int, char **arguments) {
    mbedtls_net_context socket;
    mbedtls_x509_crt authority;
    mbedtls_ssl_config config;
    mbedtls_ssl_context ssl;
    unsigned char bytes[512];

    buffer_bytes = atoi(arguments[3]);
    mbedtls_x509_crt_init(&authority);
    CHECK(mbedtls_x509_crt_parse_file(&authority, arguments[2]));
    mbedtls_ssl_config_init(&config);
    CHECK(mbedtls_ssl_config_defaults(&config, MBEDTLS_SSL_IS_CLIENT, MBEDTLS_SSL_TRANSPORT_STREAM, MBEDTLS_SSL_PRESET_DEFAULT));
    CHECK(mbedtls_ssl_conf_max_frag_len(&config, atoi(arguments[4])));
    mbedtls_ssl_conf_max_version(&config, MBEDTLS_SSL_MAJOR_VERSION_3, MBEDTLS_SSL_MINOR_VERSION_3);
    mbedtls_ssl_conf_ca_chain(&config, &authority, NULL);
    mbedtls_ssl_conf_rng(&config, fill_random, NULL);
    mbedtls_ssl_init(&ssl);
    CHECK(mbedtls_ssl_setup(&ssl, &config));
    CHECK(mbedtls_ssl_set_hostname(&ssl, "localhost"));
    CHECK(mbedtls_net_connect(&socket, "127.0.0.1", arguments[1], MBEDTLS_NET_PROTO_TCP));
    mbedtls_ssl_set_bio(&ssl, &socket, mbedtls_net_send, receive, NULL);
    CHECK(mbedtls_ssl_handshake(&ssl));

    CHECK(mbedtls_ssl_write(&ssl, bytes, CHECK(read(0, bytes, sizeof bytes))));
    for (int left = atoi(arguments[5]), len = 1; left > 0 && len > 0; left -= len) {
        len = CHECK(mbedtls_ssl_read(&ssl, bytes, sizeof bytes));
        fwrite(bytes, 1, len, stdout);
    }
}
