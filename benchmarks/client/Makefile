# The load client and the slow disk; script/benchmark calls this with OUT.
OUT ?= ../../build/benchmarks
FLAGS := -std=c++20 -O2 -Wall -Wextra -Werror
SOURCES := $(wildcard *.cpp)
OBJECTS := $(SOURCES:%.cpp=$(OUT)/objects/%.o)

all: $(OUT)/client $(OUT)/slow_flush

$(OUT)/slow_flush: ../harness/slow_flush.cpp
	@mkdir -p $(@D)
	$(CXX) $(FLAGS) -o $@ $<

$(OUT)/client: $(OBJECTS)
	$(CXX) -o $@ $^ -lnghttp2 -lssl -lcrypto

$(OUT)/objects/%.o: %.cpp $(wildcard *.hpp)
	@mkdir -p $(@D)
	$(CXX) $(FLAGS) -c -o $@ $<
