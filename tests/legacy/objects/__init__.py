"""The state machine that keeps an object for each series: what wrote the data of feature levels 1 to 3.

It is the model of the tests: the product's own must give the same answers, hashes and refusals for the same entries,
and each must open the store that the other wrote. Not to be changed.
"""
