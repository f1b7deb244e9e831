// This file lets dskit.go declare a function without a body.
