# The commands of the phases, named as in a real project.

build test:
	@python3 ci.py $@
