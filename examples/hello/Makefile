# A file named BROKEN makes a release whose health check fails, to see it turned back.
# A file named FLAKY makes one that passes its health check and fails every other request for `/`.
# A file named NO_TAX makes one that fails only the requests for `/checkout`.
CFLAGS ?= -O2
VERSION := $(shell cat VERSION)
BROKEN := $(if $(wildcard BROKEN),-DBROKEN)
FLAKY := $(if $(wildcard FLAKY),-DFLAKY)
NO_TAX := $(if $(wildcard NO_TAX),-DNO_TAX)

hello: hello.c VERSION $(wildcard BROKEN FLAKY NO_TAX)
	$(CC) -std=c11 -Wall -Wextra -Werror $(CFLAGS) -DVERSION='"$(VERSION)"' $(BROKEN) $(FLAKY) $(NO_TAX) -o $@ hello.c

check: hello
	./check.sh

install: hello
	install -D -m 755 hello $(prefix)/bin/hello
	install -D -m 644 VERSION $(prefix)/share/VERSION

clean:
	rm -f hello

.PHONY: check install clean
